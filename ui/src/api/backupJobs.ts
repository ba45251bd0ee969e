/** The requests for backup jobs. */

import { call, type Parameters } from "./client";
import { callAndRefresh, refreshAll, useLive } from "./live";
import { nodePath } from "./paths";
import type { Flag } from "./types";

const PATH = "/cluster/backup";

/**
 * A row of GET /cluster/backup.
 * Besides the fields below, it has the job's settings under their names in jobs.cfg.
 */
export interface BackupJob {
  id: string;
  enabled: Flag | boolean;
  schedule?: string;
  /** In Unix seconds. */
  "next-run"?: number;
  digest?: string;
  comment?: string;
  dumpdir?: string;
  mode?: string;
  node?: string;
  pool?: string;
  storage?: string;
  vmid?: string;
  [setting: string]: unknown;
}

/** A VM that no job backs up. */
export interface Uncovered {
  vmid: number;
  name?: string;
}

export const useJobs = () => useLive<BackupJob[]>(["backup jobs"], PATH);
export const useUncovered = () =>
  useLive<Uncovered[]>(["backup jobs", "uncovered"], "/cluster/backup-info/not-backed-up", { missing: [] });

export const jobPath = (id: string): string => `${PATH}/${encodeURIComponent(id)}`;

export const addJob = (settings: Parameters) => callAndRefresh("POST", PATH, settings);
export const changeJob = (id: string, settings: Parameters) => callAndRefresh("PUT", jobPath(id), settings);

/** Adds a VM to the list of a job's VMs. */
export async function addToJob(id: string, vmid: number): Promise<void> {
  const job = await call<BackupJob>("GET", jobPath(id));
  await changeJob(id, { vmid: `${job.vmid},${vmid}`, digest: job.digest });
}

export const removeJob = (id: string) => callAndRefresh("DELETE", jobPath(id));

/**
 * Runs a job on these nodes now, and returns the UPIDs of the tasks.
 * A node with none of the job's VMs starts no task.
 */
export async function runJob(nodes: readonly string[], options: Parameters): Promise<string[]> {
  const requests = nodes.map((node) => call<string>("POST", `${nodePath(node)}/vzdump`, options));
  const answers = await Promise.all(requests).finally(() => void refreshAll());
  return answers.filter((answer) => answer.startsWith("UPID:"));
}
