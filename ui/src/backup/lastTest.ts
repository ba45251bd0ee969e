/** Describes a backup's last restore test. */

import type { BackupVolume } from "../api/backup";
import type { Dictionary } from "../i18n/en";
import { duration } from "../i18n/units";

/** Returns the result and age of the last restore test as text. `now` is in Unix seconds. */
export function lastTestText(
  t: Dictionary,
  { verification }: Pick<BackupVolume, "verification">,
  now: number,
): string {
  if (!verification) return t.backup.never;
  const age = duration(Math.max(0, now - verification.time));
  return verification.state === "ok" ? t.backup.passed(age) : t.backup.failed(age);
}
