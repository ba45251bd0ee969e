/** Describes a backup's last restore test. */

import type { BackupVolume } from "../api/backup";
import type { Dictionary } from "../i18n/en";
import { duration } from "../i18n/units";

/** Returns the result and age of the last restore test, or the known damage. `now` is in Unix seconds. */
export function lastTestText(
  t: Dictionary,
  { verification }: Pick<BackupVolume, "verification">,
  now: number,
): string {
  if (!verification) return `${t.backup.tested}: ${t.backup.never}`;
  const age = duration(Math.max(0, now - verification.time));
  if (verification.damaged !== undefined) return t.backup.damaged(age);
  return `${t.backup.tested}: ${verification.state === "ok" ? t.backup.passed(age) : t.backup.failed(age)}`;
}
