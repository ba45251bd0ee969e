/** Finds the backups of deleted guests. Pure. */

import type { BackupLocation, BackupRow } from "../api/backup";
import { sharedStorages, type Cluster, type Guest } from "../tree/model";

/** Returns the storages that take backups: each shared one once, and the local ones of each node. */
export function allLocations(cluster: Cluster): {
  reachable: BackupLocation[];
  unreachable: BackupLocation[];
} {
  const local = cluster.nodes.flatMap(({ storages }) => storages.filter(({ resource }) => !resource.shared));
  const storages = [...sharedStorages(cluster), ...local].filter(({ resource }) =>
    resource.content?.split(",").includes("backup"),
  );
  const those = (reachable: boolean) =>
    storages
      .filter(({ available }) => available === reachable)
      .map(({ node, name }) => ({ node, storage: name }));
  return { reachable: those(true), unreachable: those(false) };
}

/** Returns each deleted guest's newest backup, and how many it has. `rows` has the newest backup first. */
export function orphans(
  rows: readonly BackupRow[],
  guests: readonly Guest[],
): { newest: BackupRow; count: number }[] {
  const existing = new Set(guests.map(({ vmid }) => vmid));
  const found = new Map<number, { newest: BackupRow; count: number }>();
  for (const row of rows) {
    if (row.vmid === undefined || existing.has(row.vmid)) continue;
    const { newest = row, count = 0 } = found.get(row.vmid) ?? {};
    found.set(row.vmid, { newest, count: count + 1 });
  }
  return [...found.values()];
}
