import { expect, test } from "vitest";
import { keyboardOf, layoutsFor, type LayoutName } from "./layouts";
import { charactersOf, displayTypist, terminalTypist, touchTypist, typeAll, untypable } from "./typing";

const keysFor = (character: string, name: LayoutName, isWindows = false) =>
  keyboardOf(name, isWindows)
    .get(character)
    ?.map((chord) => chord.map(({ code }) => code).join("+"))
    .join(" ");

test.each([
  ["z", "en-us", "KeyZ"],
  ["z", "de", "KeyY"],
  ["@", "en-us", "ShiftLeft+Digit2"],
  ["@", "de", "AltRight+KeyQ"],
  ["^", "de", "Backquote Space"],
  ["^", "de-nodeadkeys", "Backquote"],
  ["É", "de", "Equal ShiftLeft+KeyE"],
  ["ä", "en-us", undefined],
] as const)("%s on %s is %s", (character, name, keys) => expect(keysFor(character, name)).toBe(keys));

test("a French tilde is a dead key only on Windows", () => {
  expect(keysFor("~", "fr")).toBe("AltRight+Digit2");
  expect(keysFor("~", "fr", true)).toBe("AltRight+Digit2 Space");
});

test.each(layoutsFor(undefined))("%s has all of printable ASCII", (name) => {
  const ascii = Array.from({ length: 95 }, (_, index) => String.fromCharCode(32 + index));
  expect(ascii.filter((character) => !keyboardOf(name).has(character))).toEqual([]);
});

test("a VM's setting leaves only its own layouts", () => {
  expect(layoutsFor("de")).toEqual(["de", "de-nodeadkeys"]);
  expect(layoutsFor("ja")).toEqual([]);
});

test("characters that can't be typed are named once, and invisible ones by their number", () => {
  const display = displayTypist(keyboardOf("en-us"), () => undefined);
  expect(untypable(charactersOf("a\r\nää\u00a0😀"), display)).toBe("ä (U+00E4), U+00A0, 😀 (U+1F600)");
  expect(
    untypable(
      charactersOf("ä\t😀\n"),
      terminalTypist(() => undefined),
    ),
  ).toBeUndefined();
  expect(
    untypable(
      charactersOf("\u001b[201~"),
      terminalTypist(() => undefined),
    ),
  ).toBe("U+001B");
});

test("a stop leaves no key pressed", async () => {
  const events: string[] = [];
  const stop = new AbortController();
  const typist = displayTypist(keyboardOf("de"), (_, code, down) => events.push((down ? "+" : "-") + code));
  expect(await typeAll(charactersOf("Zoo"), typist, stop.signal, () => stop.abort())).toBe(1);
  expect(events).toEqual(["+ShiftLeft", "+KeyY", "-KeyY", "-ShiftLeft"]);
});

test.each([
  ["en-us", "ShiftLeft KeyP KeyW ShiftLeft Minus Digit1 ShiftLeft Digit1 ffe1 c4 ff0d"],
  ["de", "ShiftLeft KeyP KeyW ShiftLeft Slash Digit1 ShiftLeft Digit1 ShiftLeft Quote ff0d"],
] as const)("a phone's keyboard presses Shift on %s", (name, expected) => {
  const pressed: string[] = [];
  const typist = touchTypist(keyboardOf(name), (keysym, code, down) => {
    if (down) pressed.push(code ?? keysym.toString(16));
  });
  for (const key of [...charactersOf("Pw_1!Ä"), "Enter"]) typist.type(key);
  expect(pressed.join(" ")).toBe(expected);
});
