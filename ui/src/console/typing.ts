/** Types a text into a console piece by piece, as fast as the guest takes it. */

import { keysymOf } from "./keys";
import type { Chord } from "./layouts";

/** A way to type into one kind of console. */
export interface Typist {
  canType: (character: string) => boolean;
  /** How many characters `type` gets at a time. */
  pieceLength: number;
  /** Sends some characters, and returns how long to wait before the next ones, in ms. */
  type: (piece: string) => number;
}

/** QEMU passes on one press or release every 10 ms, and drops what its queue can't hold. */
const KEY_EVENT_MS = 14;
/** With this pause, a terminal gets less than a serial port carries at 38,400 bit/s. */
const TERMINAL_PIECE = { length: 128, pauseMs: 40 };

type SendKey = (keysym: number, code: string, down: boolean) => void;

/** Types into a VM's display. A character's keys go out together, so no key stays pressed after a stop. */
export function displayTypist(keyboard: ReadonlyMap<string, Chord[]>, sendKey: SendKey): Typist {
  return {
    canType: (character) => keyboard.has(character),
    pieceLength: 1,
    type: (character) => {
      const chords = keyboard.get(character) ?? [];
      for (const chord of chords) {
        for (const { keysym, code } of chord) sendKey(keysym, code, true);
        for (const { keysym, code } of [...chord].reverse()) sendKey(keysym, code, false);
      }
      return 2 * chords.flat().length * KEY_EVENT_MS;
    },
  };
}

/**
 * Types what an on-screen keyboard gives: characters, and the names of keys such as "Enter".
 * What the layout lacks goes out as its keysym, for which QEMU finds the key, but presses no Shift.
 */
export function touchTypist(
  keyboard: ReadonlyMap<string, Chord[]> | undefined,
  sendKey: (keysym: number, code: string | null, down: boolean) => void,
): Typist {
  const known = displayTypist(keyboard ?? new Map(), sendKey);
  return {
    canType: () => true,
    pieceLength: 1,
    type: (key) => {
      if (known.canType(key)) return known.type(key);
      const keysyms = [...(/^\p{Lu}$/u.test(key) ? ["Shift"] : []), key].map(keysymOf);
      for (const keysym of keysyms) sendKey(keysym, null, true);
      for (const keysym of keysyms.toReversed()) sendKey(keysym, null, false);
      return 2 * keysyms.length * KEY_EVENT_MS;
    },
  };
}

/** Types into a terminal. Control characters are refused, because the user can't see what they would do. */
export function terminalTypist(paste: (text: string) => void): Typist {
  return {
    canType: (character) => "\n\t".includes(character) || !/\p{Cc}/u.test(character),
    pieceLength: TERMINAL_PIECE.length,
    type: (piece) => {
      paste(piece);
      return TERMINAL_PIECE.pauseMs;
    },
  };
}

/** Splits a text into characters, with one kind of line break. */
export const charactersOf = (text: string): string[] => Array.from(text.replace(/\r\n?/g, "\n"));

const MAX_NAMED = 8;

/** Names the first characters that can't be typed, such as "ä (U+00E4)"; undefined if there are none. */
export function untypable(characters: readonly string[], typist: Typist): string | undefined {
  const missing = [...new Set(characters)].filter((character) => !typist.canType(character));
  const names = missing.slice(0, MAX_NAMED).map((character) => {
    const number = `U+${(character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0")}`;
    return /[\p{C}\p{Z}\p{M}]/u.test(character) ? number : `${character} (${number})`;
  });
  return names.length === 0 ? undefined : names.join(", ") + (missing.length > MAX_NAMED ? ", …" : "");
}

/** Types until the end, or until `signal` aborts. Returns the number of characters that were typed. */
export async function typeAll(
  characters: readonly string[],
  typist: Typist,
  signal: AbortSignal,
  onProgress: (typed: number) => void,
): Promise<number> {
  let typed = 0;
  while (typed < characters.length && !signal.aborted) {
    const piece = characters.slice(typed, typed + typist.pieceLength);
    const pauseMs = typist.type(piece.join(""));
    typed += piece.length;
    onProgress(typed);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
  return typed;
}
