/** Puts the server's results of a backup job into words. Pure. */

import type { Finding, JobResult } from "../api/verdicts";
import type { Dictionary } from "../i18n/en";

/** One thing that is wrong with a job, and the guests that it concerns. */
export interface Fault {
  text: string;
  isBroken: boolean;
  vmids: number[];
}

/** Returns each fault once, the broken ones first. A job that waits for its first backup has no fault. */
export function faultsOf({ last, faults }: JobResult, t: Dictionary): Fault[] {
  const byText = new Map<string, Fault>();
  for (const { vmid, finding } of faults) {
    if (finding.code === "backup-pending" && last === undefined) continue;
    const text = textOf(finding, t);
    const fault = byText.get(text) ?? { text, isBroken: finding.level === "broken", vmids: [] };
    if (fault.vmids.at(-1) !== vmid) fault.vmids.push(vmid);
    byText.set(text, fault);
  }
  return [...byText.values()].sort((a, b) => Number(b.isBroken) - Number(a.isBroken));
}

function textOf({ code, cause, storage = "", node }: Finding, t: Dictionary): string {
  const { faults, never } = t.backupJobs;
  const place = node ? `${storage} (${node})` : storage;
  switch (code) {
    case "backup-failed":
      return faults.failed;
    case "backup-missing":
      return faults.missing;
    case "backup-overdue":
      return faults.overdue;
    case "backup-test-failed":
      return cause === "damaged" ? faults.damaged : faults.testFailed;
    case "backup-copy-missing":
      return faults.copyMissing(place);
    case "backup-second-offline":
      return faults.offline(place);
    case "backup-pending":
    case "backup-none":
      return never;
    case "backup-no-job":
      return faults.noRun;
    default:
      return faults.unknown(place);
  }
}
