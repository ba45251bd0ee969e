import { expect, test } from "vitest";
import { isValidName } from "./model";

test.each([
  ["before-update", true],
  ["a", false],
  ["1st", false],
  ["current", false],
  ["with blank", false],
  ["x".repeat(41), false],
])("%s: %s", (name, valid) => expect(isValidName(name)).toBe(valid));
