/** The requests for a guest's backups. */

import { runOn } from "./backupJobs";
import { call, type Parameters } from "./client";
import type { StorageRow, VolumeRow } from "./guest";
import { callAndRefresh, refreshAll } from "./live";
import { nodePath } from "./paths";
import { useQuery } from "./query";
import { on } from "./topics";

const POLL_MS = 60_000;

/** A storage, and the node through which the page reads it. */
export interface BackupLocation {
  node: string;
  storage: string;
}

export type BackupVolume = VolumeRow;

export interface BackupRow extends BackupVolume {
  /** The node that can read the backup. */
  node: string;
}

export interface Backups {
  /** The backups, newest first. */
  rows: readonly BackupRow[];
  /** The storages that do not answer. */
  silent: readonly BackupLocation[];
}

/** Returns the storages that accept backups. */
export const takesBackups = (storages: readonly StorageRow[]): readonly string[] =>
  storages.filter(({ content }) => content.split(",").includes("backup")).map(({ storage }) => storage);

/**
 * Returns the backups on the given storages.
 * If one storage does not answer, the others are still listed.
 */
export const useBackups = (locations: readonly BackupLocation[]) =>
  useQuery({
    queryKey: ["backups", locations],
    changedBy: [on.taskEnd, on.storages, on.time],
    queryFn: async (): Promise<Backups> => {
      const answers = await Promise.allSettled(locations.map((location) => listBackups(location)));
      const rows = answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
      const byVolid = new Map<string, BackupRow>();
      // Several nodes may list the same file if a shared storage is not marked as shared. Keep the first row.
      for (const row of rows) if (!byVolid.has(row.volid)) byVolid.set(row.volid, row);
      return {
        rows: [...byVolid.values()].sort((a, b) => (b.ctime ?? 0) - (a.ctime ?? 0)),
        silent: locations.filter((_, index) => answers[index]?.status === "rejected"),
      };
    },
    refetchInterval: POLL_MS,
  });

async function listBackups({ node, storage }: BackupLocation): Promise<BackupRow[]> {
  const path = `${nodePath(node)}/storage/${encodeURIComponent(storage)}/content` as const;
  const rows = await call("GET", path, { content: "backup" });
  return rows.map((row) => ({ ...row, node }));
}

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
