/** Shows how far the task "Protect" has come, and what a failure of the node would do now. */

import { Alert, Spinner } from "@patternfly/react-core";
import CheckCircleIcon from "@patternfly/react-icons/dist/esm/icons/check-circle-icon";
import ExclamationCircleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-circle-icon";
import ExclamationTriangleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-triangle-icon";
import OutlinedCircleIcon from "@patternfly/react-icons/dist/esm/icons/outlined-circle-icon";
import { useOutlook } from "../api/ha";
import type { Plan } from "../api/protect";
import { useReplication } from "../api/replication";
import type { TaskReport } from "../api/taskNews";
import { useVerdicts } from "../api/verdicts";
import { fatesOf, outcomeText } from "../ha/model";
import { useProtectionText } from "../i18n/protection";
import { useText } from "../i18n/text";
import { SyncLine } from "../replication/sync";
import { labelOf, type Guest } from "../tree/model";
import { Safeguards } from "./Findings";
import { chosenSteps, isDone, PARTS } from "./plan";

const WARNING = "WARN: ";

type State = "waiting" | "running" | "done" | "failed" | "blocked";

const MARKS = {
  waiting: ["notice", <OutlinedCircleIcon />],
  running: ["notice", <Spinner size="sm" aria-hidden />],
  done: ["none", <CheckCircleIcon />],
  failed: ["error", <ExclamationCircleIcon />],
  blocked: ["warning", <ExclamationTriangleIcon />],
} as const;

export function Mark({ state, label }: { state: State; label?: string }) {
  const { marks } = useProtectionText();
  const [severity, icon] = MARKS[state];
  return (
    <span role="img" aria-label={label ?? marks[state]} data-severity={severity}>
      {icon}
    </span>
  );
}

interface Line {
  key: string;
  state: State;
  text: string;
}

interface Props {
  guests: readonly Guest[];
  /** The plan with which the task began. Undefined if another window has started it. */
  first: Plan | undefined;
  /** What is left of that plan. */
  latest: Plan | undefined;
  /** The report of a task that runs or has succeeded. */
  report: TaskReport;
}

export function Progress({ guests, first, latest, report }: Props) {
  const t = useText();
  const { protect: p } = useProtectionText();
  const isFinished = report.exit !== undefined;
  const [only] = guests.length === 1 ? guests : [];
  const isUntested = (label: string) =>
    report.lines.some((line) => line.t.startsWith(`${WARNING}${label}: the backup has not passed a test`));
  const rows = (first?.guests ?? []).flatMap((guest): Line[] => {
    const later = latest?.guests.find(({ vmid }) => vmid === guest.vmid);
    const steps = PARTS.flatMap((part) => chosenSteps(guest, part).map((step) => [part, step] as const));
    const next = isFinished ? -1 : steps.findIndex(([part, step]) => !isDone(later, part, step));
    const all = steps.map(([, step], index): Line => {
      const state: State = next < 0 || index < next ? "done" : index === next ? "running" : "waiting";
      const hasFailed = step.kind === "test" && isUntested(guest.label);
      return { key: step.kind, state: hasFailed ? "failed" : state, text: p.step(step) };
    });
    if (only || all.length === 0) return all;
    // A node takes its guests in turn, so a plan can't tell whether a guest's next step has begun.
    const name = guests.filter(({ vmid }) => vmid === guest.vmid).map(labelOf)[0] ?? guest.label;
    const state: State = next < 0 ? "done" : "waiting";
    return [{ key: guest.label, state, text: next < 0 ? name : `${name}: ${all[next]?.text ?? ""}` }];
  });
  return (
    <>
      {rows.length > 0 && (
        <ol className="kv-checklist">
          {rows.map(({ key, state, text }) => (
            <li key={key}>
              <Mark state={state} />
              <div>{text}</div>
            </li>
          ))}
        </ol>
      )}
      {!isFinished && (
        <progress className="kv-protecting" value={report.progress} aria-label={t.tasks.progress} />
      )}
      {report.lines
        .filter((line) => line.t.startsWith(WARNING))
        .map((line) => (
          <Alert key={line.n} isInline variant="warning" title={line.t.slice(WARNING.length)} />
        ))}
      <p role="status">
        {isFinished ? p.finished : p.goesOn}
        {isFinished && only && <Outcome guest={only} />}
      </p>
      {isFinished && only && <Verdict vmid={only.vmid} />}
    </>
  );
}

function Verdict({ vmid }: { vmid: number }) {
  const { data, dataUpdatedAt } = useVerdicts(vmid);
  return <Safeguards verdict={data?.[0]} nowMs={dataUpdatedAt} />;
}

function Outcome({ guest }: { guest: Guest }) {
  const t = useText();
  const jobs = useReplication(guest.node, guest.vmid).data;
  const fate = useOutlook()
    .data?.filter(({ node }) => node === guest.node)
    .flatMap(fatesOf)
    .find(({ vmid }) => vmid === guest.vmid);
  return (
    <>
      <SyncLine job={jobs?.find(({ sync_state }) => sync_state !== undefined)} />
      {fate?.target !== undefined && (
        <span className="kv-line">{`${t.ha.outlook.of(guest.node)}: ${labelOf(guest)} ${outcomeText(fate, t)}.`}</span>
      )}
    </>
  );
}
