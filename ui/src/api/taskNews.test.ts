import { expect, test } from "vitest";
import { EMPTY_REPORT, withEvents, withLines, withStatus } from "./taskNews";

const event = (name: string, data: unknown) => ({ name, data: JSON.stringify(data), id: "" });
const log = (n: number) => event("log", { n, t: `line ${n}` });

test("lines appear once and in order, even if two streams overlap", () => {
  const report = withEvents(withEvents(EMPTY_REPORT, [log(1), log(2)]), [log(1), log(2), log(3)]);
  expect(report.lines.map((line) => line.n)).toEqual([1, 2, 3]);
  expect(withLines(report, report.lines)).toBe(report);
});

test("the progress is kept across other events, and cleared when the task ends", () => {
  const report = withEvents(EMPTY_REPORT, [event("progress", { progress: 0.5, doing: "copying" }), log(1)]);
  expect(report).toMatchObject({ progress: 0.5, doing: "copying", exit: undefined });
  expect(withEvents(report, [event("end", { exitstatus: "OK", endtime: 9 })])).toMatchObject({
    progress: undefined,
    exit: "OK",
  });
});

test("a polled status gives the same progress and result as the stream", () => {
  const upid = "UPID:";
  expect(withStatus(EMPTY_REPORT, { upid, status: "running", progress: 0.2, doing: "x" })).toMatchObject({
    progress: 0.2,
    doing: "x",
  });
  expect(withStatus(EMPTY_REPORT, { upid, status: "stopped", exitstatus: "no quorum" }).exit).toBe(
    "no quorum",
  );
});

test("a broken event changes nothing", () => {
  expect(withEvents(EMPTY_REPORT, [{ name: "log", data: "{", id: "" }])).toEqual(EMPTY_REPORT);
});
