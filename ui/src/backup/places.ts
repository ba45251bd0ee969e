/**
 * Finds the storages that may hold a guest's backups.
 * Backups stay behind when the guest moves to another node.
 */

import { takesBackups, type BackupLocation } from "../api/backup";
import type { BackupJob } from "../api/backupJobs";
import type { StorageRow } from "../api/guest";
import type { Guest, Node } from "../tree/model";
import { covers } from "./lastResult";

export interface BackupLocations {
  /** The storages to query: first those of the guest's node, then the local storages of the other nodes. */
  reachable: BackupLocation[];
  /** The storages that can't be queried, because they are unavailable or their node is offline. */
  unreachable: BackupLocation[];
}

export function backupLocations(
  node: string,
  storages: readonly string[],
  nodes: readonly Node[],
): BackupLocations {
  const local = storages.map((storage) => ({ node, storage }));
  const remote = nodes
    .filter(({ name }) => name !== node)
    .flatMap((other) =>
      other.storages.map((storage) => ({
        ...storage,
        reachable: storage.available && other.state === "online",
      })),
    )
    .filter(({ resource }) => !resource.shared && resource.content?.split(",").includes("backup"));
  const withState = (reachable: boolean) =>
    remote
      .filter((other) => other.reachable === reachable)
      .map(({ node, name }) => ({ node, storage: name }));
  return { reachable: [...local, ...withState(true)], unreachable: withState(false) };
}

/** Returns where a guest's next backup belongs: the storage of its job, else a shared one, else any, else "". */
export function usualStorage(guest: Guest, rows: readonly StorageRow[], jobs: readonly BackupJob[]): string {
  const all = takesBackups(rows);
  const own = jobs.find((job) => job.enabled && covers(job, guest) && all.includes(job.storage ?? ""));
  const working = rows.filter(({ active }) => active);
  const others = [...takesBackups(working.filter(({ shared }) => shared)), ...takesBackups(working), ...all];
  return own?.storage ?? others[0] ?? "";
}
