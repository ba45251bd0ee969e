/** The result of a backup job's last run, derived from the last backups of its guests. Pure. */

import type { LastBackup } from "../api/backup";
import type { BackupJob } from "../api/backupJobs";
import type { Guest } from "../tree/model";

export interface LastResult {
  /** The job's guests whose last backup failed. */
  failed: Guest[];
  /** The job's guests without a recent backup. */
  overdue: Guest[];
  /** When the newest good backup of any of the job's guests began, in Unix seconds. */
  last: number | undefined;
}

export function lastResult(
  job: BackupJob,
  guests: readonly Guest[],
  backups: readonly LastBackup[],
): LastResult {
  const byId = new Map(backups.map((row) => [row.vmid, row]));
  const covered = guests.filter((guest) => covers(job, guest));
  const last = Math.max(0, ...covered.map(({ vmid }) => byId.get(vmid)?.last ?? 0));
  return {
    failed: covered.filter(({ vmid }) => byId.get(vmid)?.failed),
    overdue: covered.filter(({ vmid }) => byId.get(vmid)?.overdue),
    last: last || undefined,
  };
}

/** Returns whether a job includes a guest. */
export function covers(job: BackupJob, { vmid, node, resource }: Guest): boolean {
  const lists = (key: "vmid" | "exclude") => (job[key] ?? "").split(/[\s,;]+/).includes(String(vmid));
  if ((job.node ?? node) !== node) return false;
  if (job.pool !== undefined) return job.pool === resource.pool;
  return job.vmid === undefined ? !lists("exclude") : lists("vmid");
}
