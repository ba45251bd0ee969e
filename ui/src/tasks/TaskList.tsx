/** A table of tasks. A click on a row shows that task's log. */

import type { TaskRow } from "../api/types";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { useTaskFocus } from "./focus";
import { StateMark } from "./StateMark";
import { useTaskTitle } from "./useTaskTitle";

export function TaskList({ tasks, compact = false }: { tasks: TaskRow[]; compact?: boolean }) {
  const { t } = useLanguage();
  return (
    <table className="kv-table kv-dense">
      <thead>
        <tr>
          <th scope="col">{t.column.task}</th>
          <th scope="col">{t.column.result}</th>
          <th scope="col">{t.column.start}</th>
          {!compact && (
            <th scope="col" className="kv-wide">
              {t.column.end}
            </th>
          )}
          {!compact && (
            <th scope="col" className="kv-wide">
              {t.column.node}
            </th>
          )}
          <th scope="col" className="kv-wide">
            {t.column.user}
          </th>
        </tr>
      </thead>
      <tbody>
        <TaskRows tasks={tasks} compact={compact} />
      </tbody>
    </table>
  );
}

export function TaskRows({ tasks, compact = false }: { tasks: readonly TaskRow[]; compact?: boolean }) {
  const { language } = useLanguage();
  const titleOf = useTaskTitle();
  const { upid, show } = useTaskFocus();
  const now = new Date();
  return tasks.map((task) => (
    <tr key={task.upid} aria-selected={task.upid === upid} onClick={() => show(task.upid)}>
      <th scope="row">
        <button type="button" className="kv-link">
          {titleOf(task)}
        </button>
      </th>
      <td className="kv-result">
        <StateMark task={task} showLabel />
      </td>
      <td>{moment(task.starttime, language, now)}</td>
      {!compact && <td className="kv-wide">{task.endtime && moment(task.endtime, language, now)}</td>}
      {!compact && <td className="kv-wide">{task.node}</td>}
      <td className="kv-wide">{task.user}</td>
    </tr>
  ));
}
