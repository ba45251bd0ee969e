/** The requests for snapshot jobs. */

import type { Having, Row } from "./answers";
import type { Parameters } from "./client";
import { callAndRefresh, startTask, useLive } from "./live";
import { on } from "./topics";

const PATH = "/kvorum/snapshot-jobs";

export type SnapshotJob = Having<Row<"/kvorum/snapshot-jobs">, "id" | "enabled">;

export const useSnapshotJobs = () => useLive(["snapshot jobs"], PATH, [on.file("jobs.cfg"), on.taskEnd]);

export const jobPath = (id: string) => `${PATH}/${encodeURIComponent(id)}` as const;
const pathOn = (node: string, id: string) =>
  `/kvorum/nodes/${encodeURIComponent(node)}/snapshot-jobs/${encodeURIComponent(id)}` as const;

export const addJob = (settings: Parameters) => callAndRefresh("POST", PATH, settings);
export const changeJob = (id: string, settings: Parameters) => callAndRefresh("PUT", jobPath(id), settings);
export const removeJob = (id: string) => callAndRefresh("DELETE", jobPath(id));

/** Runs a job for one node's guests, and returns the task's UPID. */
export const runJob = (node: string, id: string) => startTask("POST", `${pathOn(node, id)}/run`);
/** Deletes a job's snapshots from one node's guests, and returns the task's UPID. */
export const clearJob = (node: string, id: string) => startTask("DELETE", `${pathOn(node, id)}/snapshots`);
