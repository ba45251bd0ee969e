/** The words for the server's verdicts about protection, in English. An empty value is not known. */

import { VERDICT_CAUSES, VERDICTS } from "../api/codes.generated";
import type { Finding } from "../api/verdicts";
import { fillOptional } from "./fill";

/** A finding's values as text. */
export interface Values {
  /** The finding's age, such as "5m 06s". */
  age: string;
  /** The finding's time. */
  since: string;
  storage: string;
  node: string;
  names: string;
  cause: string;
  percent: number;
  reason: string;
  service: string;
}

const findings = Object.fromEntries(
  Object.entries(VERDICTS).map(([code, { text }]) => [
    code,
    (values: Values) => fillOptional(text, { ...values }),
  ]),
) as Record<Finding["code"], (values: Values) => string>;

export const enVerdict = {
  title: "Protection of each guest",
  levels: { fine: "fine", note: "note", unknown: "unknown", gap: "gap", broken: "problem" },
  parts: { backup: "Backup", replica: "Replica", ha: "HA" },
  failure: "If its node fails",
  protect: (name: string) => `Protect ${name}`,
  waive: "Mark as not needed",
  demand: "Undo",
  toJobs: "Change the jobs",
  toStorages: "Add a storage",
  ofJob: (text: string, job: string) => `${text} (job ${job})`,
  findings,
  /** The causes of findings about backups and replicas. */
  causes: VERDICT_CAUSES,
};
