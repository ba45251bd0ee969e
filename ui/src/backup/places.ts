/** Chooses the storage for a guest's backup. */

import { takesBackups } from "../api/backup";
import type { BackupJob } from "../api/backupJobs";
import type { StorageRow } from "../api/guest";
import type { Guest } from "../tree/model";
import { covers } from "./lastResult";

/** Returns where a guest's next backup belongs: the storage of its job, else a shared one, else any, else "". */
export function usualStorage(guest: Guest, rows: readonly StorageRow[], jobs: readonly BackupJob[]): string {
  const all = takesBackups(rows);
  const own = jobs.find((job) => job.enabled && covers(job, guest) && all.includes(job.storage ?? ""));
  const working = rows.filter(({ active }) => active);
  const others = [...takesBackups(working.filter(({ shared }) => shared)), ...takesBackups(working), ...all];
  return own?.storage ?? others[0] ?? "";
}
