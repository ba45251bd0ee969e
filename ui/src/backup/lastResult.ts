/** Sums up the server's verdicts about the backups of a job's guests. Pure. */

import type { BackupJob } from "../api/backupJobs";
import type { Finding, Verdict } from "../api/verdicts";
import type { Guest } from "../tree/model";

/** What can be wrong with a guest's backup, the worst first. */
const FAULTS = ["failed", "missing", "overdue", "unknown"] as const;

export interface LastResult {
  /** The worst fault, and the guests that have it. */
  fault: { kind: (typeof FAULTS)[number]; guests: Guest[] } | undefined;
  /** When the newest existing backup of any of the job's guests began, in Unix seconds. */
  last: number | undefined;
}

const findingsByGuest = new WeakMap<readonly Verdict[], Map<number, Finding | undefined>>();

export function lastResult(
  job: BackupJob,
  guests: readonly Guest[],
  verdicts: readonly Verdict[],
): LastResult {
  const byId =
    findingsByGuest.get(verdicts) ?? new Map(verdicts.map(({ vmid, backup }) => [vmid, backup[0]]));
  findingsByGuest.set(verdicts, byId);
  const covered = guests.filter((guest) => covers(job, guest));
  const faults = FAULTS.map((kind) => ({
    kind,
    guests: covered.filter(({ vmid }) => byId.get(vmid)?.code.replace("-test-", "-") === `backup-${kind}`),
  }));
  const last = Math.max(0, ...covered.map(({ vmid }) => byId.get(vmid)?.time ?? 0));
  return { fault: faults.find((fault) => fault.guests.length > 0), last: last || undefined };
}

/** Returns whether a job includes a guest. */
export function covers(job: BackupJob, { vmid, node, resource }: Guest): boolean {
  const lists = (key: "vmid" | "exclude") => (job[key] ?? "").split(/[\s,;]+/).includes(String(vmid));
  if ((job.node ?? node) !== node) return false;
  if (job.pool !== undefined) return job.pool === resource.pool;
  return job.vmid === undefined ? !lists("exclude") : lists("vmid");
}
