import { expect, test } from "vitest";
import { Replay } from "./replay";

const event = (id: string) => ({ name: "task", data: "{}", id });

test("a listener resumes after the last event or heartbeat that it received", () => {
  const replay = new Replay("a-1");
  replay.add([event("a-2"), event("a-3")], "a-3");
  replay.add([], "a-7");
  replay.add([event("a-8")], "a-8");
  expect(replay.since("a-1").map(({ id }) => id)).toEqual(["a-2", "a-3", "a-8"]);
  expect(replay.since("a-3").map(({ id }) => id)).toEqual(["a-8"]);
  expect(replay.since("a-7").map(({ id }) => id)).toEqual(["a-8"]);
  expect(replay.since("a-8")).toEqual([]);
});

test("a new listener gets hello, and a listener with an unknown id gets reset", () => {
  const replay = new Replay("a-1");
  expect(replay.since("")).toEqual([{ name: "hello", data: "{}", id: "a-1" }]);
  for (let n = 2; n < 1000; n++) replay.add([event(`a-${n}`)], `a-${n}`);
  expect(replay.since("a-1")).toEqual([{ name: "reset", data: "{}", id: "a-999" }]);
  expect(replay.since("b-5")[0]?.name).toBe("reset");
  expect(replay.since("a-998")).toHaveLength(1);
});
