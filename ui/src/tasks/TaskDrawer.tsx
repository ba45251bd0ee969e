/** The drawer at the bottom: a notice about the user's last task, the list of tasks, or one task's log. */

import { useEffect } from "react";
import { Button } from "@patternfly/react-core";
import AngleDownIcon from "@patternfly/react-icons/dist/esm/icons/angle-down-icon";
import AngleUpIcon from "@patternfly/react-icons/dist/esm/icons/angle-up-icon";
import { useTasks } from "../api/live";
import { useText } from "../i18n/text";
import { useTaskFocus } from "./focus";
import { isConsole, needsAttention, readUpid, sortTasks, taskState } from "./model";
import { TaskList } from "./TaskList";
import { TaskLog } from "./TaskLog";
import { TaskNotice } from "./TaskNotice";
import { StateMark } from "./StateMark";
import { useTaskTitle } from "./useTaskTitle";

export function TaskDrawer() {
  const t = useText();
  const titleOf = useTaskTitle();
  const { upid, size, followed, ended, setSize } = useTaskFocus();
  const open = size === "brief" || size === "full";
  const tasks = sortTasks((useTasks().data ?? []).filter((task) => !isConsole(task)));
  const runningCount = tasks.filter((task) => taskState(task) === "running").length;
  const latest = tasks[0];
  const focusedTask =
    upid === undefined ? undefined : (tasks.find((task) => task.upid === upid) ?? readUpid(upid));
  const noticedTask = size === "notice" ? focusedTask : undefined;
  const endedTask = tasks.find((task) => followed.includes(task.upid) && taskState(task) !== "running");
  useEffect(() => {
    if (endedTask) ended(endedTask.upid, needsAttention(endedTask));
  }, [endedTask, ended]);
  return (
    <section className="kv-tasks" data-open={open} data-brief={size === "brief"} aria-label={t.tasks.title}>
      <header onClick={() => setSize(open ? "closed" : "full")}>
        <Button
          variant="plain"
          size="sm"
          aria-expanded={open}
          aria-label={open ? t.tasks.fold : t.tasks.open}
          icon={open ? <AngleDownIcon /> : <AngleUpIcon />}
        />
        <h2>{t.tasks.title}</h2>
        {runningCount > 0 && <span className="kv-running">{t.tasks.running(runningCount)}</span>}
        {noticedTask && <TaskNotice key={noticedTask.upid} task={noticedTask} />}
        {!open && !noticedTask && latest && (
          <span className="kv-latest">
            <StateMark task={latest} /> {titleOf(latest)}
          </span>
        )}
      </header>
      {open && (
        <div className="kv-tasks-body" data-log={focusedTask !== undefined}>
          <div className="kv-tasklist">
            {tasks.length > 0 ? <TaskList tasks={tasks} /> : <p className="kv-quiet">{t.tasks.none}</p>}
          </div>
          {focusedTask && <TaskLog key={focusedTask.upid} task={focusedTask} />}
        </div>
      )}
    </section>
  );
}
