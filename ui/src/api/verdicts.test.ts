import { expect, it } from "vitest";
import { on } from "./topics";
import { topicsFor } from "./verdicts";

it("does not ask for the verdicts of many guests at each change of a problem", () => {
  expect(topicsFor(20)).toContain(on.problems);
  expect(topicsFor(2000)).not.toContain(on.problems);
});
