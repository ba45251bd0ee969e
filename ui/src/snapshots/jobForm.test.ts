import { expect, test } from "vitest";
import type { SnapshotJob } from "../api/snapshotJobs";
import { isComplete, newJob, printJob, readJob } from "./jobForm";

const JOB: SnapshotJob = {
  id: "auto",
  enabled: 1,
  exclude: "100,101",
  schedule: "daily",
  "prune-snapshots": "keep-daily=7",
};

test("a new job has a free name, and can be saved as it is", () => {
  expect(newJob([JOB]).id).toBe("auto2");
  expect(isComplete(newJob([]))).toBe(true);
  expect(isComplete({ ...newJob([]), rules: { "keep-last": "0" } })).toBe(false);
  expect(isComplete({ ...newJob([]), choice: "vmid" })).toBe(false);
});

test("a job that now selects all guests loses its exceptions", () => {
  const before = readJob(JOB);
  const rest = { all: 1, schedule: "daily", "prune-snapshots": "keep-daily=7" };
  expect(printJob(before, before)).toEqual({ ...rest, exclude: "100,101" });
  expect(printJob({ ...before, choice: "all" }, before)).toEqual({ ...rest, delete: "exclude" });
});
