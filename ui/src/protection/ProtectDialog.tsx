/** "Protect": shows the server's plan for one guest or many, and then follows the server's task. */

import { useEffect, useState } from "react";
import { Button } from "@patternfly/react-core";
import { stopTask } from "../api/actions";
import { refreshAll, useTasks } from "../api/live";
import { protectGuests, usePlan, type Choices, type Plan } from "../api/protect";
import type { TaskReport } from "../api/taskNews";
import { useTaskReport } from "../api/taskStream";
import { useSentence } from "../errors/sentences";
import { MountGaps, useMountGaps } from "../guest/MountGaps";
import { useProtectionText } from "../i18n/protection";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { useTaskFocus } from "../tasks/focus";
import { endState, readUpid, taskState } from "../tasks/model";
import { isVm, labelOf, type Guest } from "../tree/model";
import { Onboot, Parts, Restart } from "./Parts";
import { isChosen, PARTS } from "./plan";
import { Progress } from "./Progress";
import "./protection.css";

/** No event says which steps are done. A plan for many guests takes the server longer. */
const POLL_MS = 1_500;
const POLL_MS_PER_GUEST = 100;

interface Props {
  guests: readonly Guest[];
  onClose: () => void;
}

interface Run {
  upid: string;
  /** The plan and the choices with which the task began, if this dialog has started it. */
  plan?: Plan;
  choices?: Choices;
}

/** How the last task has failed. */
type Setback = Pick<TaskReport, "exit" | "cause"> & { upid: string; wasStopped: boolean };

export function ProtectDialog({ guest, onClose }: { guest: Guest; onClose: () => void }) {
  return <ProtectGuests guests={[guest]} onClose={onClose} />;
}

export function ProtectGuests({ guests, onClose }: Props) {
  const t = useText();
  const { protect: p } = useProtectionText();
  const [choices, setChoices] = useState<Choices>({});
  const [run, setRun] = useState<Run>();
  const [setback, setSetback] = useState<Setback>();
  const [only] = guests.length === 1 ? guests : [];
  const earlier = useTasks().data?.find(
    (task) => task.type === "protect" && task.id === String(only?.vmid) && taskState(task) === "running",
  );
  if (earlier && !run && !setback) setRun({ upid: earlier.upid });
  const count = guests.every(isVm) ? t.bulk.count : t.bulk.countGuests;
  const shared = { guests, onClose, title: p.title(only ? labelOf(only) : count(guests.length)) };
  if (!run) return <Form {...shared} {...{ choices, setback }} onChange={setChoices} onStart={setRun} />;
  const fail = (next: Setback) => {
    setSetback(next);
    setRun(undefined);
  };
  return <Following key={run.upid} {...shared} run={run} onFail={fail} />;
}

interface FormProps extends Props {
  title: string;
  choices: Choices;
  setback: Setback | undefined;
  onChange: (choices: Choices) => void;
  onStart: (run: Run) => void;
}

function Form({ guests, title, choices, setback, onChange, onStart, onClose }: FormProps) {
  const { protect: p } = useProtectionText();
  const vmids = guests.map(({ vmid }) => vmid);
  const { data: plan, error, isPlaceholderData } = usePlan(vmids, choices);
  const { attempt, failure, working } = useAttempt();
  const sentence = useSentence(setback?.cause);
  const reason = setback?.wasStopped ? p.stopped : sentence && p.failed(sentence);
  const earlier = setback && {
    message: reason ?? setback.exit ?? "",
    details: sentence && setback.exit,
    coded: setback.cause,
  };
  const state = { failure: failure ?? error?.message ?? earlier, working };
  if (!plan) {
    return (
      <Dialog title={title} attempt={state} onClose={onClose}>
        {!error && <Loading />}
      </Dialog>
    );
  }
  const submit = () =>
    attempt(async () => {
      // The dialog has said why these parts are left out, so the task needn't warn about them.
      const leftOut = PARTS.filter((part) => !isChosen(plan, part)).map((part) => [part, 0] as const);
      const sent = { ...choices, ...Object.fromEntries(leftOut) };
      onStart({ upid: await protectGuests(vmids, sent), plan, choices: sent });
    });
  const isComplete = plan.guests.every((guest) => PARTS.every((part) => guest[part].steps.length === 0));
  return (
    <Dialog
      title={title}
      attempt={state}
      submit={isComplete ? undefined : setback ? p.again : p.submit}
      ready={!isPlaceholderData && PARTS.some((part) => isChosen(plan, part))}
      onSubmit={() => void submit()}
      onClose={onClose}
      more={setback && <LogButton upid={setback.upid} onClose={onClose} />}
    >
      <Parts {...{ guests, plan, choices, onChange }} onLeave={onClose} />
      <Restart {...{ guests, plan, choices, onChange }} />
      <Onboot guests={guests} plan={plan} />
      {guests.length === 1 && guests[0] && <Gaps guest={guests[0]} />}
    </Dialog>
  );
}

function Gaps({ guest }: { guest: Guest }) {
  return <MountGaps gaps={useMountGaps(guest)} />;
}

interface FollowingProps extends Props {
  title: string;
  run: Run;
  onFail: (setback: Setback) => void;
}

function Following({ guests, title, run, onFail, onClose }: FollowingProps) {
  const t = useText();
  const { upid } = run;
  const node = readUpid(upid)?.node ?? "";
  const report = useTaskReport(node, upid);
  const { exit, cause } = report;
  const vmids = guests.map(({ vmid }) => vmid);
  const isWatched = run.plan !== undefined && exit === undefined;
  const latest = usePlan(
    vmids,
    run.choices ?? {},
    isWatched && POLL_MS + POLL_MS_PER_GUEST * vmids.length,
  ).data;
  const { attempt, failure, working } = useAttempt();
  const [wasStopped, setStopped] = useState(false);
  const hasFailed = endState(exit) === "failed";
  useEffect(() => {
    if (exit !== undefined) void refreshAll();
  }, [exit]);
  useEffect(() => {
    if (hasFailed) onFail({ upid, exit, cause, wasStopped });
  }, [hasFailed, upid, exit, cause, wasStopped, onFail]);
  const stop = () => {
    setStopped(true);
    void attempt(() => stopTask(node, upid));
  };
  return (
    <Dialog
      title={title}
      attempt={{ failure: failure ?? report.error?.message, working }}
      onClose={onClose}
      more={
        <>
          {exit === undefined && (
            <Button variant="secondary" isDisabled={working} onClick={stop}>
              {t.tasks.stop}
            </Button>
          )}
          <LogButton upid={upid} onClose={onClose} />
        </>
      }
    >
      {!hasFailed && <Progress guests={guests} first={run.plan} latest={latest} report={report} />}
    </Dialog>
  );
}

function LogButton({ upid, onClose }: { upid: string; onClose: () => void }) {
  const { protect: p } = useProtectionText();
  const { show } = useTaskFocus();
  const open = () => {
    show(upid);
    onClose();
  };
  return (
    <Button variant="link" onClick={open}>
      {p.log}
    </Button>
  );
}
