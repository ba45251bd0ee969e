/** The page's requests for realms, and for the jobs that sync them. */

import { useQuery } from "@tanstack/react-query";
import { call, type Parameters, type Verb } from "./client";
import { callAndRefresh, liveData, REALMS_KEY } from "./live";
import type { Flag } from "./types";

const JOBS_PATH = "/cluster/jobs/realm-sync";
/** The polling interval for sync jobs, whose runs have no events. */
const POLL_MS = 10_000;

export const realmPath = (realm: string): string => `/access/domains/${encodeURIComponent(realm)}`;

/** Returns a realm's settings, without its secret. */
export const readRealm = (realm: string) => call<object>("GET", realmPath(realm));
export const addRealm = (settings: Parameters) => changeRealms("POST", "/access/domains", settings);
export const changeRealm = (realm: string, changes: Parameters) =>
  changeRealms("PUT", realmPath(realm), changes);
export const removeRealm = (realm: string) => changeRealms("DELETE", realmPath(realm));

async function changeRealms(verb: Verb, path: string, parameters?: Parameters): Promise<void> {
  await call(verb, path, parameters);
  void liveData.invalidateQueries({ queryKey: [REALMS_KEY] });
}

/** A row of GET /cluster/jobs/realm-sync. Times are Unix seconds. */
export interface SyncJob {
  id: string;
  realm: string;
  schedule: string;
  enabled: Flag | boolean;
  scope?: string;
  "remove-vanished"?: string;
  "enable-new"?: Flag | boolean;
  comment?: string;
  "last-run"?: number;
  "next-run"?: number;
}

export const useSyncJobs = () =>
  useQuery({
    queryKey: ["realm-sync"],
    queryFn: () => call<SyncJob[]>("GET", JOBS_PATH),
    refetchInterval: POLL_MS,
  });

export const addSyncJob = (id: string, settings: Parameters): Promise<void> =>
  callAndRefresh("POST", jobPath(id), settings);
export const changeSyncJob = (id: string, settings: Parameters): Promise<void> =>
  callAndRefresh("PUT", jobPath(id), settings);
export const switchSyncJob = ({ id, realm, schedule, enabled }: SyncJob): Promise<void> =>
  callAndRefresh("PUT", jobPath(id), { realm, schedule, enabled: enabled ? 0 : 1 });
export const removeSyncJob = (id: string): Promise<void> => callAndRefresh("DELETE", jobPath(id));

/**
 * Runs a sync job now, and returns the task's UPID.
 * With `dryRun`, the task only reports what it would change.
 */
export function syncNow(job: SyncJob, dryRun: boolean): Promise<string> {
  const { scope, "remove-vanished": removeVanished, "enable-new": enableNew } = job;
  return call<string>("POST", `${realmPath(job.realm)}/sync`, {
    scope,
    "remove-vanished": removeVanished,
    "enable-new": enableNew === undefined ? undefined : Number(enableNew),
    "dry-run": dryRun ? 1 : 0,
  });
}

const jobPath = (id: string): string => `${JOBS_PATH}/${encodeURIComponent(id)}`;
