/** The requests for a guest's backups. */

import type { Answer, Item } from "./answers";
import { runOn } from "./backupJobs";
import { call, type Parameters } from "./client";
import type { StorageRow, VolumeRow } from "./guest";
import { callAndRefresh, refreshAll } from "./live";
import { nodePath } from "./paths";
import { keepPreviousData, useQuery } from "./query";
import { on } from "./topics";

const POLL_MS = 60_000;
const PLAN = "/kvorum/cluster/backup-plan";

export type BackupVolume = VolumeRow;

export interface BackupRow extends BackupVolume {
  /** The node that can read the backup. */
  node: string;
}

/** One call of vzdump in the server's plan. */
export type BackupRun = Item<Answer<typeof PLAN>["runs"]>;

/** Returns the storages that accept backups. */
export const takesBackups = (storages: readonly StorageRow[]): readonly string[] =>
  storages.filter(({ content }) => content.split(",").includes("backup")).map(({ storage }) => storage);

/** Returns the guests of which only backups are left, and the storages that don't answer. */
export const useDeletedGuests = () =>
  useQuery({
    queryKey: ["backups", "deleted guests"],
    changedBy: [on.taskEnd, on.storages, on.time],
    queryFn: () => call("GET", "/kvorum/cluster/deleted-guests"),
    refetchInterval: POLL_MS,
  });

/** Returns where a backup by hand goes. After a choice of another storage, the last plan stays meanwhile. */
export const useBackupPlan = (vmids: readonly number[], storage: string | undefined) =>
  useQuery({
    queryKey: ["backup jobs", "plan", vmids, storage],
    changedBy: [on.storages, on.file("jobs.cfg"), on.file("user.cfg"), on.anyGuestFile],
    queryFn: () => call("GET", PLAN, { vms: vmids.join(), storage }),
    enabled: vmids.length > 0,
    placeholderData: keepPreviousData,
    gcTime: 0,
  });

/** Returns the mode and the compression of a backup that names neither. A node's vzdump.conf can change them. */
export function useBackupDefaults(node: string | undefined, storage: string) {
  const { data } = useQuery({
    queryKey: ["backupDefaults", node, storage],
    changedBy: [on.file("storage.cfg")],
    queryFn: () => call("GET", `${nodePath(node ?? "")}/vzdump/defaults`, { storage }),
    enabled: node !== undefined && storage !== "",
  });
  return { mode: data?.mode ?? "snapshot", compress: data?.compress ?? "zstd" };
}

/** Backs a guest up. Returns the UPID of the task. */
export const backUp = (node: string, vmid: number, options: Parameters): Promise<string> =>
  runOn(node, { vmid, ...options }).finally(() => void refreshAll());

/** Restores a backup as a test VM, starts it and removes it. Returns the UPID of the task. */
export const testBackup = (node: string, volume: string): Promise<string> =>
  call("POST", `/kvorum${nodePath(node)}/restore-test`, { volume }).finally(() => void refreshAll());

export async function protect(node: string, volid: string, isProtected: boolean): Promise<void> {
  const storage = encodeURIComponent(volid.split(":")[0] ?? "");
  const path = `${nodePath(node)}/storage/${storage}/content/${encodeURIComponent(volid)}` as const;
  await callAndRefresh("PUT", path, { protected: isProtected ? 1 : 0 });
}
