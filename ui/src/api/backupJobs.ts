/** The requests for backup jobs. */

import type { Having, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, refreshAll, startTask, useLive } from "./live";
import { nodePath } from "./paths";
import { on } from "./topics";

const PATH = "/cluster/backup";

export type BackupJob = Having<Row<"/cluster/backup">, "id" | "enabled">;

/** A VM that no job backs up. */
export type Uncovered = Row<"/cluster/backup-info/not-backed-up">;

export const useJobs = () => useLive(["backup jobs"], PATH, [on.file("jobs.cfg"), on.file("job-runs.json")]);
/** Returns the jobs that lack a place off site, and the second node that a new job gets on each storage. */
export const useProposals = () =>
  useLive(["backup jobs", "proposals"], "/kvorum/cluster/backup-proposals", [
    on.file("jobs.cfg"),
    on.file("storage.cfg"),
    on.members,
  ]).data;
export const useUncovered = () =>
  useLive(
    ["backup jobs", "uncovered"],
    "/cluster/backup-info/not-backed-up",
    [on.file("jobs.cfg"), on.file("user.cfg"), on.anyGuestFile],
    { missing: [] },
  );

export const jobPath = (id: string) => `${PATH}/${encodeURIComponent(id)}` as const;

export const addJob = (settings: Parameters) => callAndRefresh("POST", PATH, settings);
export const changeJob = (id: string, settings: Parameters) => callAndRefresh("PUT", jobPath(id), settings);

export const removeJob = (id: string) => callAndRefresh("DELETE", jobPath(id));

/** Gives all jobs that lack one a place off site. Even a failed request may have added the storage. */
export const addOffsite = (settings: Parameters) =>
  call("POST", "/kvorum/cluster/offsite", settings).finally(() => void refreshAll());

/** Runs a job now on all its nodes, and returns the UPID of the task. */
export const runJob = (id: string) => startTask("POST", `/kvorum/backup-jobs/${encodeURIComponent(id)}/run`);

/** Starts a backup on one node. */
export function runOn(node: string, options: Parameters): Promise<string> {
  return callAndRefresh("POST", `${nodePath(node)}/vzdump`, options);
}
