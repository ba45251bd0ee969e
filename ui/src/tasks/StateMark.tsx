/** Shows a task's state as an icon with a label. */

import CheckCircleIcon from "@patternfly/react-icons/dist/esm/icons/check-circle-icon";
import ExclamationCircleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-circle-icon";
import ExclamationTriangleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-triangle-icon";
import { Spinner } from "@patternfly/react-core";
import type { TaskRow } from "../api/types";
import { useSentence } from "../errors/sentences";
import { useText } from "../i18n/text";
import { taskState, type TaskState } from "./model";

const ICONS: Record<TaskState, React.ReactNode> = {
  running: <Spinner isInline aria-hidden="true" />,
  ok: <CheckCircleIcon />,
  warnings: <ExclamationTriangleIcon />,
  failed: <ExclamationCircleIcon />,
  unknown: <ExclamationTriangleIcon />,
};

export function StateMark({
  task,
  showLabel = false,
}: {
  task: Pick<TaskRow, "endtime" | "status" | "cause">;
  showLabel?: boolean;
}) {
  const t = useText();
  const state = taskState(task);
  const status = useSentence(task.cause) ?? task.status;
  const label = state === "failed" || state === "warnings" ? status : t.tasks.states[state];
  return (
    <span className="kv-mark" data-state={state} title={label}>
      {ICONS[state]} <span className={showLabel ? undefined : "kv-sr"}>{label}</span>
    </span>
  );
}
