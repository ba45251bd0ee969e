/** One task: its log as it grows, its progress, and a button to stop it. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import TimesIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { stopTask } from "../api/actions";
import { useRights } from "../api/rights";
import { useSession } from "../api/session";
import type { TaskRow } from "../api/types";
import { TaskFailure } from "../errors/Failure";
import { useSentence } from "../errors/sentences";
import { useText } from "../i18n/text";
import { useTaskFocus } from "./focus";
import { lineTone } from "./model";
import { StateMark } from "./StateMark";
import { useFollowEnd } from "./useFollowEnd";
import { useGivingWay } from "./useGivingWay";
import { useTaskProgress } from "./useTaskProgress";
import { useTaskTitle } from "./useTaskTitle";

export function TaskLog({ task }: { task: TaskRow }) {
  const t = useText();
  const titleOf = useTaskTitle();
  const { closeLog } = useTaskFocus();
  const session = useSession();
  const isOwnTask = session.state === "in" && session.user === task.user;
  const mayStop = useRights()(`/nodes/${task.node}`, "Sys.Modify") || isOwnTask;
  const { report, percent: progress, result: outcome } = useTaskProgress(task);
  useGivingWay(outcome);
  const { lines, error: failure } = report;
  const running = outcome === undefined;
  const [notice, setNotice] = useState<string>();
  const logBox = useFollowEnd(lines.length);
  const cause = report.cause ?? task.cause;
  const isExplained = useSentence(cause) !== undefined;
  const result = running ? {} : isExplained ? { ...outcome, status: t.tasks.states.failed } : outcome;

  const stop = async () => {
    try {
      await stopTask(task.node, task.upid);
      setNotice(t.tasks.stopped);
    } catch (error) {
      setNotice((error as Error).message);
    }
  };
  return (
    <section className="kv-log" aria-label={t.tasks.log}>
      <header>
        <h3>{titleOf(task)}</h3>
        <StateMark task={result} showLabel />
        {progress !== undefined && (
          <>
            <progress max={100} value={progress} aria-label={report.doing ?? t.tasks.progress} />
            <span className="kv-percent">{progress.toFixed(0)} %</span>
          </>
        )}
        {running && report.doing !== undefined && <span className="kv-quiet kv-doing">{report.doing}</span>}
        <span className="kv-grow" />
        {running && (
          <Button size="sm" variant="secondary" isDisabled={!mayStop} onClick={() => void stop()}>
            {t.tasks.stop}
          </Button>
        )}
        <Button size="sm" variant="plain" aria-label={t.tasks.back} icon={<TimesIcon />} onClick={closeLog} />
      </header>
      <TaskFailure task={{ node: task.node, cause }} />
      {notice && <p role="status">{notice}</p>}
      {failure && <p role="alert">{failure.message}</p>}
      <div className="kv-lines" role="log" tabIndex={0} ref={logBox}>
        {lines.map((line) => (
          <div key={line.n} data-tone={lineTone(line.t)}>
            {line.t}
          </div>
        ))}
        {lines.length === 0 && !failure && <div className="kv-quiet">{t.tasks.emptyLog}</div>}
      </div>
    </section>
  );
}
