/** The X11 keysyms (keysymdef.h) with which VNC identifies keys. Pure. */

export const KEYS: Readonly<Record<string, number>> = {
  Backspace: 0xff08,
  Tab: 0xff09,
  Enter: 0xff0d,
  Escape: 0xff1b,
  Delete: 0xffff,
  Shift: 0xffe1,
  Control: 0xffe3,
  Alt: 0xffe9,
  Meta: 0xffeb,
  ArrowLeft: 0xff51,
  ArrowUp: 0xff52,
  ArrowRight: 0xff53,
  ArrowDown: 0xff54,
  ...Object.fromEntries(Array.from({ length: 12 }, (_, number) => [`F${number + 1}`, 0xffbe + number])),
};

const LATIN_1_MAX = 0xff;
const UNICODE_OFFSET = 0x0100_0000;

/** Returns the keysym for a key's name or for a character. */
export function keysymOf(key: string): number {
  const keysym = KEYS[key];
  if (keysym !== undefined) return keysym;
  const codePoint = key.codePointAt(0) ?? 0;
  return codePoint <= LATIN_1_MAX ? codePoint : UNICODE_OFFSET + codePoint;
}
