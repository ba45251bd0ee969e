/** Shows the findings of the server's verdict about a guest. The page judges nothing itself. */

import type { ReactNode } from "react";
import CheckCircleIcon from "@patternfly/react-icons/dist/esm/icons/check-circle-icon";
import ExclamationCircleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-circle-icon";
import ExclamationTriangleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-triangle-icon";
import OutlinedCircleIcon from "@patternfly/react-icons/dist/esm/icons/outlined-circle-icon";
import QuestionCircleIcon from "@patternfly/react-icons/dist/esm/icons/question-circle-icon";
import { VERDICTS } from "../api/codes.generated";
import type { Finding, Level, Verdict } from "../api/verdicts";
import { useLanguage } from "../i18n/text";
import { duration, moment } from "../i18n/units";
import { useVerdictText } from "../i18n/verdict";
import { hrefOf, OFFSITE_HREF } from "../shell/route";
import "./findings.css";

const LEVELS: readonly Level[] = ["fine", "note", "unknown", "gap", "broken"];
const MARKS = {
  fine: ["none", <CheckCircleIcon />],
  note: ["notice", <OutlinedCircleIcon />],
  unknown: ["warning", <QuestionCircleIcon />],
  gap: ["warning", <ExclamationTriangleIcon />],
  broken: ["error", <ExclamationCircleIcon />],
} as const;
const LOOKS: Partial<Record<Level, string>> = { note: "kv-quiet", broken: "kv-bad" };

export type Part = "backup" | "replica" | "ha";

/** Returns the findings of one part. The restore test belongs to the backup. */
export function findingsOf(verdict: Verdict, part: Part): readonly Finding[] {
  const { test, backup } = verdict;
  if (part !== "backup" || !test) return verdict[part];
  const isTold = test.code === "test-failed" && backup.some(({ code }) => code === "backup-test-failed");
  return isTold ? backup : [...backup, test];
}

/** Returns the link to where the user mends a finding about the places of backups. */
export function remedyOf({ code }: Finding): string | undefined {
  if (code === "backup-in-cluster") return OFFSITE_HREF;
  const isOfJob = code === "backup-beside-disk" || code === "backup-copy-missing";
  return isOfJob ? hrefOf({ view: "datacenter", tab: "backups" }) : undefined;
}

/** Returns a number that sorts by the worst level. A note counts as fine. */
export const rankOf = (findings: readonly { level: Level }[]): number =>
  Math.max(0, ...findings.map(({ level }) => (level === "note" ? 0 : LEVELS.indexOf(level))));

export const worstOf = (findings: readonly Finding[]): Level => LEVELS[rankOf(findings)] ?? "unknown";

/** Returns a function that puts a finding into words. `nowMs` is the time of the server's answer. */
export function useFindingText(nowMs: number): (finding: Finding) => string {
  const { t, language } = useLanguage();
  const v = useVerdictText();
  return ({
    code,
    time,
    places,
    storage = "",
    node = "",
    names = [],
    cause = "",
    percent = 0,
    reason = "",
    service = "",
    job,
  }) => {
    const causes: Readonly<Partial<Record<string, string>>> =
      VERDICTS[code].part === "ha" ? t.ha.outlook.causes : v.causes;
    const text = v.findings[code]({
      age: time === undefined ? "" : duration(nowMs / 1000 - time),
      since: time !== undefined && code === "replica-alone" ? moment(time, language, new Date(nowMs)) : "",
      cause: causes[cause] ?? cause,
      names: names.join(", "),
      storage: places && code !== "backup-unknown" ? new Intl.ListFormat(language).format(places) : storage,
      node,
      percent,
      reason,
      service,
    });
    return job === undefined ? text : v.ofJob(text, job);
  };
}

function Mark({ level }: { level: Level }) {
  const { levels } = useVerdictText();
  const [severity, icon] = MARKS[level];
  return (
    <span role="img" aria-label={levels[level]} data-severity={severity}>
      {icon}
    </span>
  );
}

interface Props {
  findings: readonly Finding[];
  nowMs: number;
  /** Returns the link to the view that has a finding's details, or that mends it. */
  linkOf?: (finding: Finding, index: number) => string | undefined;
  /** Stands behind the first finding. */
  action?: ReactNode;
}

/** Lists findings with their marks. */
export function Findings({ findings, nowMs, linkOf, action }: Props) {
  const textOf = useFindingText(nowMs);
  return (
    <ul className="kv-findings">
      {findings.map((finding, index) => {
        const href = linkOf?.(finding, index);
        return (
          <li key={index} className={LOOKS[finding.level]}>
            <Mark level={finding.level} />
            <span>
              {href === undefined ? textOf(finding) : <a href={href}>{textOf(finding)}</a>}
              {index === 0 && action}
            </span>
          </li>
        );
      })}
    </ul>
  );
}

/** Shows a verdict in a table's cell: a mark for each part that the guest has or needs. */
export function Safeguards({ verdict, nowMs }: { verdict: Verdict | undefined; nowMs: number }) {
  const { parts } = useVerdictText();
  const textOf = useFindingText(nowMs);
  if (verdict === undefined) return null;
  return (
    <span className="kv-safeguards">
      {(["backup", "replica", "ha"] as const).map((part) => {
        const findings = findingsOf(verdict, part);
        if (findings[0] === undefined || VERDICTS[findings[0].code].isAbsence) return null;
        return (
          <span key={part} title={findings.map(textOf).join("; ")}>
            <Mark level={worstOf(findings)} /> {parts[part]}
          </span>
        );
      })}
    </span>
  );
}
