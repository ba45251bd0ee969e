/** The drawer at the bottom: the running and ended tasks, or one task's log. */

import { useEffect } from "react";
import { Button } from "@patternfly/react-core";
import AngleDownIcon from "@patternfly/react-icons/dist/esm/icons/angle-down-icon";
import AngleUpIcon from "@patternfly/react-icons/dist/esm/icons/angle-up-icon";
import { useTasks } from "../api/live";
import { useText } from "../i18n/text";
import { useTaskFocus } from "./focus";
import { isConsole, readUpid, sortTasks, taskState } from "./model";
import { TaskList } from "./TaskList";
import { TaskLog } from "./TaskLog";
import { StateMark } from "./StateMark";
import { useTaskTitle } from "./useTaskTitle";

export function TaskDrawer() {
  const t = useText();
  const titleOf = useTaskTitle();
  const { upid, open, isBrief, setOpen } = useTaskFocus();
  const tasks = sortTasks((useTasks().data ?? []).filter((task) => !isConsole(task)));
  const runningCount = tasks.filter((task) => taskState(task) === "running").length;
  const latest = tasks[0];
  const focusedTask =
    upid === undefined ? undefined : (tasks.find((task) => task.upid === upid) ?? readUpid(upid));
  const hasSucceeded = isBrief && focusedTask !== undefined && taskState(focusedTask) === "ok";
  // The log of a success gives way as soon as the user turns to something else. The log of a failure stays.
  useEffect(() => {
    if (!hasSucceeded) return;
    const fold = ({ target }: MouseEvent) => {
      if (target instanceof Element && target.closest(".kv-main, .kv-side, .kv-masthead, .kv-bottom"))
        setOpen(false);
    };
    window.addEventListener("click", fold, { capture: true });
    return () => window.removeEventListener("click", fold, { capture: true });
  }, [hasSucceeded, setOpen]);
  return (
    <section className="kv-tasks" data-open={open} data-brief={isBrief} aria-label={t.tasks.title}>
      <header onClick={() => setOpen(!open)}>
        <Button
          variant="plain"
          size="sm"
          aria-expanded={open}
          aria-label={open ? t.tasks.fold : t.tasks.open}
          icon={open ? <AngleDownIcon /> : <AngleUpIcon />}
        />
        <h2>{t.tasks.title}</h2>
        {runningCount > 0 && <span className="kv-running">{t.tasks.running(runningCount)}</span>}
        {!open && latest && (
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
