import { describe, expect, test } from "vitest";
import type { TaskRow } from "../api/types";
import { de } from "../i18n/de";
import { en } from "../i18n/en";
import {
  deletions,
  isConsole,
  isOfEarlierGuest,
  lineTone,
  newest,
  outcomeIn,
  progressOf,
  readUpid,
  sortTasks,
  taskState,
  taskTitle,
} from "./model";

const task = (upid: string, starttime: number, end?: string): TaskRow => ({
  upid,
  node: "n",
  type: "qmstart",
  id: "100",
  user: "root@pam",
  starttime,
  ...(end === undefined ? {} : { endtime: starttime + 1, status: end }),
});
const log = (...lines: string[]) => lines.map((t, index) => ({ n: index + 1, t }));

test.each([
  [undefined, undefined, "running"],
  [undefined, "running", "running"],
  [5, "OK", "ok"],
  [5, "WARNINGS: 2", "warnings"],
  [5, "no quorum", "failed"],
  [5, undefined, "unknown"],
] as const)("end %s with status %s is %s", (endtime, status, state) => {
  expect(taskState({ endtime, status })).toBe(state);
});

test("running tasks come first, then the newest", () => {
  const sorted = sortTasks([task("a", 1, "OK"), task("b", 9, "OK"), task("c", 2)]);
  expect(sorted.map((row) => row.upid)).toEqual(["c", "b", "a"]);
});

test("the tasks up to a guest's deletion are not those of the next guest with its id", () => {
  const deleting = (upid: string, at: number, end?: string) => ({
    ...task(upid, at, end),
    type: "qmdestroy",
  });
  const tasks = [
    task("before", 1, "OK"),
    deleting("deleted", 5, "OK"),
    task("created", 5, "OK"),
    deleting("failed", 7, "VM is locked"),
    deleting("running", 8),
    { ...task("other", 1, "OK"), id: "101" },
  ];
  const earlier = tasks.filter((each) => isOfEarlierGuest(each, deletions(tasks)));
  expect(earlier.map(({ upid }) => upid)).toEqual(["before", "deleted"]);
});

test("titles: known types by name, others as they are, in both languages", () => {
  expect(taskTitle({ type: "qmigrate", id: "100" }, en)).toBe("Migrate VM 100");
  expect(taskTitle({ type: "qmigrate", id: "100" }, de)).toBe("VM 100 migrieren");
  expect(taskTitle({ type: "toString" }, en)).toBe("toString");
});

describe("a UPID", () => {
  test("is parsed, and its escapes are decoded", () => {
    const upid = "UPID:pve:0000ABCD:0001:65000000:imgdel:local\\x3aiso:root@pam!ci:";
    expect(readUpid(upid)).toEqual({
      upid,
      node: "pve",
      type: "imgdel",
      id: "local:iso",
      user: "root@pam!ci",
      starttime: 0x65000000,
    });
  });
  test.each(["", "UPID:a:b", "UPID::1:1:1:t:i:u:", "UPID:n:1:1:zz:t:i:u:"])("%j is invalid", (text) => {
    expect(readUpid(text)).toBeUndefined();
  });
});

describe("progress", () => {
  test("is the last percentage near the end", () => {
    expect(progressOf(log("10 %", "transferred 1 GiB (37.5%), 12.5 MiB/s"))).toBe(37.5);
    expect(progressOf(log("drive 20%, ram 30 %"))).toBe(30);
  });
  test("ignores other numbers, and percentages far from the end", () => {
    expect(progressOf(log("400 %", "v1.20%"))).toBeUndefined();
    expect(progressOf(log("50 %", "a", "b", "c", "d", "e"))).toBeUndefined();
    expect(progressOf([])).toBeUndefined();
  });
});

test("the last line of a log gives the task's exit status", () => {
  expect(outcomeIn(log("a", "TASK OK"))).toBe("OK");
  expect(outcomeIn(log("TASK ERROR: no quorum"))).toBe("no quorum");
  expect(outcomeIn(log("TASK WARNINGS: 2"))).toBe("WARNINGS: 2");
  expect(outcomeIn(log("TASK OK", "more"))).toBeUndefined();
  expect(outcomeIn(undefined)).toBeUndefined();
});

test("a line's colour depends on how the line begins", () => {
  expect(lineTone("TASK OK")).toBe("good");
  expect(lineTone("TASK ERROR: no quorum")).toBe("error");
  expect(lineTone("WARN: slow")).toBe("warning");
  expect(lineTone("errorless")).toBe("plain");
});

test("the newest tasks are listed without duplicates, and can be limited to failed ones", () => {
  const rows = [
    task("a", 1, "OK"),
    task("b", 5),
    task("b", 5, "no quorum"),
    task("b", 5),
    task("c", 3, "OK"),
  ];
  expect(newest(rows, 2, false).map(({ upid, status }) => [upid, status])).toEqual([
    ["b", "no quorum"],
    ["c", "OK"],
  ]);
  expect(newest(rows, 9, true).map(({ upid }) => upid)).toEqual(["b"]);
  expect(["vncproxy", "vncshell", "spiceproxy", "termproxy"].every((type) => isConsole({ type }))).toBe(true);
  expect(isConsole({ type: "qmstart" })).toBe(false);
});
