import { expect, test } from "vitest";
import { inTurns } from "./inTurns";

test("at most three requests run at once, and each result keeps its place", async () => {
  let [running, most] = [0, 0];
  const results = await inTurns([4, 0, 2, 1, 3], async (delay) => {
    most = Math.max(most, ++running);
    await new Promise((resolve) => setTimeout(resolve, delay));
    running--;
    if (delay === 0) throw new Error("no answer");
    return delay;
  });
  expect(most).toBe(3);
  expect(results.map((result) => ("value" in result ? result.value : null))).toEqual([4, null, 2, 1, 3]);
});
