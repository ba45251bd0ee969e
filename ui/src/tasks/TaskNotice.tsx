/** One line about the task that the user has started last, with a button for its log. */

import { useEffect } from "react";
import { Button } from "@patternfly/react-core";
import type { TaskRow } from "../api/types";
import { useText } from "../i18n/text";
import { useTaskFocus } from "./focus";
import { needsAttention } from "./model";
import { StateMark } from "./StateMark";
import { useGivingWay } from "./useGivingWay";
import { useTaskProgress } from "./useTaskProgress";
import { useTaskTitle } from "./useTaskTitle";

export function TaskNotice({ task }: { task: TaskRow }) {
  const t = useText();
  const titleOf = useTaskTitle();
  const { ended, setSize } = useTaskFocus();
  const { report, percent, result } = useTaskProgress(task);
  useGivingWay(result);
  // The task's own node knows of a failure even if the cluster's list of tasks does not, as without quorum.
  const hasFailed = result !== undefined && needsAttention(result);
  useEffect(() => {
    if (hasFailed) ended(task.upid, true);
  }, [hasFailed, ended, task.upid]);
  return (
    <span className="kv-notice">
      <span aria-live="polite">
        <span className="kv-notice-title">{titleOf(task)}</span> <StateMark task={result ?? {}} showLabel />
      </span>
      {percent !== undefined && (
        <>
          <progress max={100} value={percent} aria-label={report.doing ?? t.tasks.progress} />
          <span className="kv-percent">{percent.toFixed(0)} %</span>
        </>
      )}
      <Button
        variant="link"
        isInline
        data-upid={task.upid}
        onClick={(event) => {
          event.stopPropagation(); // A click on the bar opens the whole drawer.
          setSize("brief");
        }}
      >
        {t.tasks.showLog}
      </Button>
    </span>
  );
}
