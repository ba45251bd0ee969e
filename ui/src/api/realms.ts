/** The page's requests for realms, and for the jobs that sync them. */

import type { Known, Row } from "./answers";
import { call, type Parameters, type Verb } from "./client";
import { callAndRefresh, REALMS_KEY } from "./live";
import { outdate, useQuery } from "./query";
import { on } from "./topics";

const JOBS_PATH = "/cluster/jobs/realm-sync";
/** The polling interval for sync jobs, whose runs have no events. */

export const realmPath = (realm: string) => `/access/domains/${encodeURIComponent(realm)}` as const;

/** Returns a realm's settings, without its secret. */
export const readRealm = (realm: string) => call("GET", realmPath(realm));
export const addRealm = (settings: Parameters) => changeRealms("POST", "/access/domains", settings);
export const changeRealm = (realm: string, changes: Parameters) =>
  changeRealms("PUT", realmPath(realm), changes);
export const removeRealm = (realm: string) => changeRealms("DELETE", realmPath(realm));

async function changeRealms<V extends Verb, Path extends string>(
  verb: V,
  path: Known<Path, V>,
  parameters?: Parameters,
): Promise<void> {
  await call<V, Path>(verb, path, parameters);
  void outdate({ queryKey: [REALMS_KEY] });
}

/** A row of GET /cluster/jobs/realm-sync. Times are Unix seconds. */
export type SyncJob = Row<"/cluster/jobs/realm-sync">;

export const useSyncJobs = () =>
  useQuery({
    queryKey: ["realm-sync"],
    changedBy: [on.file("jobs.cfg"), on.time],
    queryFn: () => call("GET", JOBS_PATH),
  });

export const addSyncJob = (id: string, settings: Parameters) => callAndRefresh("POST", jobPath(id), settings);
export const changeSyncJob = (id: string, settings: Parameters) =>
  callAndRefresh("PUT", jobPath(id), settings);
export const switchSyncJob = ({ id, realm, schedule, enabled }: SyncJob) =>
  callAndRefresh("PUT", jobPath(id), { realm, schedule, enabled: enabled ? 0 : 1 });
export const removeSyncJob = (id: string) => callAndRefresh("DELETE", jobPath(id));

/**
 * Runs a sync job now, and returns the task's UPID.
 * With `dryRun`, the task only reports what it would change.
 */
export function syncNow(job: SyncJob, dryRun: boolean): Promise<string> {
  const { scope, "remove-vanished": removeVanished, "enable-new": enableNew } = job;
  return call("POST", `${realmPath(job.realm ?? "")}/sync`, {
    scope,
    "remove-vanished": removeVanished,
    "enable-new": enableNew,
    "dry-run": dryRun ? 1 : 0,
  });
}

const jobPath = (id: string) => `${JOBS_PATH}/${encodeURIComponent(id)}` as const;
