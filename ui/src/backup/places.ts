/** Describes the places for a job's backups. Pure. */

import type { BackupJob } from "../api/backupJobs";
import type { StorageEntry } from "../api/storages";

/** The options of a job that name the places for its copies. */
export type FurtherPlaces = Pick<BackupJob, "second-node" | "second-storage" | "offsite-storage">;

/** Returns whether each node has its own backups on a storage, so that another node can keep a copy. */
export function isOnEachNode(entry: Pick<StorageEntry, "type" | "shared" | "repository">): boolean {
  if (entry.shared) return false;
  return entry.type === "restic"
    ? (entry.repository ?? "").startsWith("/")
    : ["dir", "btrfs"].includes(entry.type);
}
