import { expect, test } from "vitest";
import { newestPoint, nextId, stateOf } from "./model";

const row = { id: "100-0", target: "n2", last_sync: 1000, next_sync: 1060 };

test("a job is overdue when its run does not begin", () => {
  expect(stateOf(row, 1061)).toBe("ok");
  expect(stateOf(row, 1100)).toBe("overdue");
  expect(stateOf({ ...row, pid: 7 }, 1100)).toBe("running");
  expect(stateOf({ ...row, pid: 7, error: "no route" }, 1100)).toBe("failed");
  expect(stateOf({ ...row, disable: 1 }, 1100)).toBe("disabled");
  expect(stateOf({ id: "100-0", target: "n2" }, 1100)).toBe("waiting");
});

test("a job is never OK without a usable replica", () => {
  const unusable = { ...row, replica_state: "unusable", error: "the replica is unusable" } as const;
  expect(stateOf(unusable, 1001)).toBe("unusable");
  expect(stateOf({ ...unusable, fail_count: 1 }, 1001)).toBe("failed");
  expect(stateOf({ ...row, replica_neglect: "overdue", error: "missed" }, 1001)).toBe("overdue");
});

test("a new job gets the first free number", () => {
  expect(nextId(100, [])).toBe("100-0");
  expect(nextId(100, [row, { ...row, id: "100-2" }])).toBe("100-1");
});

test("a job that reports no runs has the restore point of its replica", () => {
  expect(newestPoint({ replica_time: 900 })).toBe(900);
  expect(newestPoint({ last_sync: 1000, replica_time: 900 })).toBe(1000);
  expect(newestPoint({ last_sync: 0 })).toBeUndefined();
});

test("the error from the time of a target's absence does not count while the job catches up", () => {
  const job = { id: "100-0", target: "n2", pid: 7, fail_count: 3, error: "Connection refused" };
  expect(stateOf({ ...job, catching_up: 0 }, 1100)).toBe("catching-up");
});
