/** Converts snapshot jobs between their form and the API. Pure. */

import type { Parameters } from "../api/client";
import type { SnapshotJob } from "../api/snapshotJobs";
import {
  hasGuests,
  printRules,
  readRules,
  readSelection,
  selectionOf,
  type Rules,
  type Selection,
} from "../backup/jobForm";

export interface JobForm extends Selection {
  id: string;
  schedule: string;
  rules: Rules;
}

/** What the server gives a new job. */
export const DEFAULTS = { schedule: "hourly", "prune-snapshots": "keep-last=3,keep-hourly=24,keep-daily=7" };

/** Returns the form for a new job, with a name that no other job has. */
export function newJob(others: readonly SnapshotJob[]): JobForm {
  let id = "auto";
  for (let number = 2; others.some((job) => job.id === id); number++) id = `auto${number}`;
  const rules = readRules(DEFAULTS["prune-snapshots"]);
  return { id, choice: "all", vmids: [], pool: "", schedule: DEFAULTS.schedule, rules };
}

export const readJob = (job: SnapshotJob): JobForm => ({
  ...readSelection(job),
  id: job.id,
  schedule: job.schedule ?? "",
  rules: readRules(job["prune-snapshots"]),
});

export const isComplete = (form: JobForm): boolean =>
  form.id !== "" && form.schedule !== "" && printRules(form.rules) !== "" && hasGuests(form);

/** Returns the settings for the API, without the name. `before` is the job's form before a change. */
export const printJob = (form: JobForm, before?: JobForm): Parameters => ({
  ...selectionOf(form),
  schedule: form.schedule,
  "prune-snapshots": printRules(form.rules),
  ...(before?.choice === "exclude" && form.choice === "all" && { delete: "exclude" }),
});
