/**
 * Finds the keys that type a text on a guest's keyboard layout. Pure.
 *
 * A VM's keyboard reports only which key is pressed, and the guest's system chooses the character. The tables
 * have what Linux (xkeyboard-config) and Windows have in common.
 */

import { keysymOf } from "./keys";

/** A key, by its name in the UI Events standard, and the X11 keysym that it means. */
export interface Key {
  code: string;
  keysym: number;
}

/** Keys that are pressed in this order, and released in the opposite order. */
export type Chord = readonly Key[];

interface Layout {
  /** The characters of `CODES`, without a modifier and with Shift. A space stands for none. */
  plain: string;
  shift: string;
  altGr?: Readonly<Record<string, string>>;
  /** The accents that appear only with the next key. */
  dead?: string;
  deadOnWindows?: string;
  /** Whether QEMU's table for this layout knows the accents as dead keys, and not as characters. */
  hasDeadKeysyms?: boolean;
}

const letters = (row: string) => Array.from(row, (letter) => `Key${letter}`);
const CODES = [
  ...["Backquote", ...Array.from("1234567890", (digit) => `Digit${digit}`), "Minus", "Equal"],
  ...[...letters("QWERTYUIOP"), "BracketLeft", "BracketRight"],
  ...[...letters("ASDFGHJKL"), "Semicolon", "Quote", "Backslash"],
  ...["IntlBackslash", ...letters("ZXCVBNM"), "Comma", "Period", "Slash"],
];

// prettier-ignore
const GERMAN: Layout = {
  plain: "^1234567890ß´" + "qwertzuiopü+" + "asdfghjklöä#" + "<yxcvbnm,.-",
  shift: '°!"§$%&/()=?`' + "QWERTZUIOPÜ*" + "ASDFGHJKLÖÄ'" + ">YXCVBNM;:_",
  altGr: {
    Digit2: "²", Digit3: "³", Digit7: "{", Digit8: "[", Digit9: "]", Digit0: "}", Minus: "\\",
    KeyQ: "@", KeyE: "€", BracketRight: "~", IntlBackslash: "|", KeyM: "µ",
  },
};

// prettier-ignore
const LAYOUTS = {
  "en-us": {
    plain: "`1234567890-=" + "qwertyuiop[]" + "asdfghjkl;'\\" + " zxcvbnm,./",
    shift: "~!@#$%^&*()_+" + "QWERTYUIOP{}" + 'ASDFGHJKL:"|' + " ZXCVBNM<>?",
  },
  "en-gb": {
    plain: "`1234567890-=" + "qwertyuiop[]" + "asdfghjkl;'#" + "\\zxcvbnm,./",
    shift: '¬!"£$%^&*()_+' + "QWERTYUIOP{}" + "ASDFGHJKL:@~" + "|ZXCVBNM<>?",
    altGr: { Digit4: "€" },
  },
  de: { ...GERMAN, dead: "^´`" },
  "de-nodeadkeys": GERMAN,
  "de-ch": {
    plain: "§1234567890'^" + "qwertzuiopü¨" + "asdfghjklöä$" + "<yxcvbnm,.-",
    shift: '°+"*ç%&/()=?`' + "QWERTZUIOPè!" + "ASDFGHJKLéà£" + ">YXCVBNM;:_",
    altGr: {
      Digit2: "@", Digit3: "#", Digit7: "|", Minus: "´", Equal: "~", KeyE: "€",
      BracketLeft: "[", BracketRight: "]", Quote: "{", Backslash: "}", IntlBackslash: "\\",
    },
    dead: "^´`~¨",
    hasDeadKeysyms: true,
  },
  fr: {
    plain: " &é\"'(-è_çà)=" + "azertyuiop $" + "qsdfghjklmù*" + "<wxcvbn,;:!",
    shift: " 1234567890°+" + "AZERTYUIOP £" + "QSDFGHJKLM%µ" + ">WXCVBN?./§",
    altGr: {
      Digit2: "~", Digit3: "#", Digit4: "{", Digit5: "[", Digit6: "|", Digit7: "`", Digit8: "\\",
      Digit9: "^", Digit0: "@", Minus: "]", Equal: "}", KeyE: "€",
    },
    deadOnWindows: "~`",
  },
} satisfies Record<string, Layout>;

export type LayoutName = keyof typeof LAYOUTS;
const LAYOUT_NAMES = Object.keys(LAYOUTS) as LayoutName[];

/**
 * Returns the layouts that a VM can be typed into. If the VM has the setting `keyboard`, QEMU ignores the
 * keys that it is sent, and finds them on that layout.
 */
export function layoutsFor(keyboard: string | undefined): LayoutName[] {
  return LAYOUT_NAMES.filter(
    (name) => keyboard === undefined || name.replace("-nodeadkeys", "") === keyboard,
  );
}

const SHIFT: Key = { code: "ShiftLeft", keysym: 0xffe1 };
const ALT_GR: Key = { code: "AltRight", keysym: 0xfe03 };
const SPACE: Chord = [{ code: "Space", keysym: 0x20 }];
/** QEMU's tables know the euro sign only by its old keysym. */
const EURO = 0x20ac;

/** Each accent's keysym as a dead key, its combining character, and the letters that take it everywhere. */
const ACCENTS: Readonly<Record<string, readonly [keysym: number, mark: string, letters: string]>> = {
  "`": [0xfe50, "\u0300", "aeiouAEIOU"],
  "´": [0xfe51, "\u0301", "aeiouAEIOU"],
  "^": [0xfe52, "\u0302", "aeiouAEIOU"],
  "~": [0xfe53, "\u0303", "anoANO"],
  "¨": [0xfe57, "\u0308", "aeiouAEIOU"],
};

/** Returns the chords for each character that a layout can type. */
export function keyboardOf(name: LayoutName, isWindows = false): Map<string, Chord[]> {
  const layout: Layout = LAYOUTS[name];
  const keyboard = new Map<string, Chord[]>([
    [" ", [SPACE]],
    ["\n", [[{ code: "Enter", keysym: keysymOf("Enter") }]]],
    ["\t", [[{ code: "Tab", keysym: keysymOf("Tab") }]]],
  ]);
  const deadKeys = new Map<string, Chord>();
  const add = (character = " ", code: string, ...modifiers: Key[]) => {
    if (character === " ") return;
    const special = character === "€" ? EURO : layout.hasDeadKeysyms ? ACCENTS[character]?.[0] : undefined;
    const chord = [...modifiers, { code, keysym: special ?? keysymOf(character) }];
    if (layout.dead?.includes(character) || (isWindows && layout.deadOnWindows?.includes(character)))
      deadKeys.set(character, chord);
    else keyboard.set(character, [chord]);
  };
  for (const [index, code] of CODES.entries()) {
    add(layout.plain[index], code);
    add(layout.shift[index], code, SHIFT);
    add(layout.altGr?.[code], code, ALT_GR);
  }
  for (const [accent, chord] of deadKeys) {
    // After ´ or ¨, a space types a quotation mark on Linux.
    if ("^`~".includes(accent)) keyboard.set(accent, [chord, SPACE]);
    const [, mark = "", bases = ""] = ACCENTS[accent] ?? [];
    for (const base of bases) {
      const composed = (base + mark).normalize("NFC");
      if (!keyboard.has(composed)) keyboard.set(composed, [chord, ...(keyboard.get(base) ?? [])]);
    }
  }
  return keyboard;
}
