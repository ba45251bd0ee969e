/** Chooses the places for a guest's backup. Pure. */

import { takesBackups } from "../api/backup";
import type { BackupJob } from "../api/backupJobs";
import type { Parameters } from "../api/client";
import type { StorageRow } from "../api/guest";
import type { May } from "../api/rights";
import type { StorageEntry } from "../api/storages";
import type { Guest } from "../tree/model";

/** The options of a job that name the places for its copies. */
export type FurtherPlaces = Pick<BackupJob, "second-node" | "second-storage" | "offsite-storage">;

/** Returns whether an enabled job includes a guest. */
function covers(job: BackupJob, { vmid, node, resource }: Guest): boolean {
  const lists = (key: "vmid" | "exclude") => (job[key] ?? "").split(/[\s,;]+/).includes(String(vmid));
  if (!job.enabled || job.dumpdir || (job.node ?? node) !== node) return false;
  if (job.pool !== undefined) return job.pool === resource.pool;
  return job.vmid === undefined ? !lists("exclude") : lists("vmid");
}

const countOfCopies = (job: FurtherPlaces): number =>
  Number(Boolean(job["second-node"] ?? job["second-storage"])) + Number(Boolean(job["offsite-storage"]));

/** Returns the guest's job with the most places, among those that write to one of `storages`. */
export function jobOf(
  guest: Guest,
  storages: readonly string[],
  jobs: readonly BackupJob[],
): BackupJob | undefined {
  return jobs
    .filter((job) => covers(job, guest) && storages.includes(job.storage ?? ""))
    .sort((a, b) => countOfCopies(b) - countOfCopies(a))[0];
}

/** Returns where a guest's next backup belongs: the storage of its job, else a shared one, else any, else "". */
export function usualStorage(guest: Guest, rows: readonly StorageRow[], jobs: readonly BackupJob[]): string {
  const all = takesBackups(rows);
  const working = rows.filter(({ active }) => active);
  const others = [...takesBackups(working.filter(({ shared }) => shared)), ...takesBackups(working), ...all];
  return jobOf(guest, all, jobs)?.storage ?? others[0] ?? "";
}

/** Returns where the guest's job copies a backup on `storage`, as far as the user may write there. */
export function furtherPlaces(
  guest: Guest,
  storage: string,
  jobs: readonly BackupJob[],
  may: May,
): FurtherPlaces {
  const job = jobOf(guest, [storage], jobs);
  const mayUse = (name = storage) => may(`/storage/${name}`, "Datastore.AllocateSpace");
  const keys = [
    ...(mayUse(job?.["second-storage"]) ? (["second-node", "second-storage"] as const) : []),
    ...(mayUse(job?.["offsite-storage"]) ? (["offsite-storage"] as const) : []),
  ];
  return Object.fromEntries(keys.flatMap((key) => (job?.[key] ? [[key, job[key]]] : [])));
}

/**
 * Returns the options that copy a backup by hand to `places`.
 * Such a run prunes nothing, because the storage's rules would replace the job's in all places.
 */
export const copyOptions = (places: FurtherPlaces): Parameters =>
  countOfCopies(places) > 0 ? { ...places, remove: 0 } : {};

/** Returns whether each node has its own backups on a storage, so that another node can keep a copy. */
export function isOnEachNode(entry: Pick<StorageEntry, "type" | "shared" | "repository">): boolean {
  if (entry.shared) return false;
  return entry.type === "restic"
    ? (entry.repository ?? "").startsWith("/")
    : ["dir", "btrfs"].includes(entry.type);
}
