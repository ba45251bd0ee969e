/** Lists the newest tasks of a node or guest. The user can load older ones, or show only failed ones. */

import { useState } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { useHistory, type TaskScope } from "../api/history";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { CheckField } from "../shell/fields";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { sortTasks } from "./model";
import { TaskRows } from "./TaskList";
import { useTaskTitle } from "./useTaskTitle";

const PAGE_SIZE = 50;

export function TasksPanel({ scope, emptyText }: { scope: TaskScope; emptyText: string }) {
  const t = useText();
  const titleOf = useTaskTitle();
  const [count, setCount] = useState(PAGE_SIZE);
  const [onlyFailed, setOnlyFailed] = useState(false);
  const { tasks, hasOlder, unreachableNodes, error } = useHistory(scope, count, onlyFailed);
  return (
    <Panel
      title={t.tasks.title}
      aside={
        <CheckField id="failed" label={t.tasks.onlyFailed} checked={onlyFailed} onChange={setOnlyFailed} />
      }
    >
      {error && <ReadFailure error={error} />}
      {unreachableNodes.length > 0 && (
        <Alert isInline variant="warning" title={t.tasks.silent(unreachableNodes.join(", "))} />
      )}
      {tasks === undefined && <Loading />}
      {tasks && tasks.length > 0 && (
        <SortedTable
          rows={sortTasks(tasks)}
          look="kv-dense"
          hasActions={false}
          columns={[
            [t.column.task, titleOf],
            [t.column.result, ({ status }) => status],
            [t.column.start, ({ starttime }) => starttime],
            [wide(t.column.end), ({ endtime }) => endtime],
            [wide(t.column.node), ({ node }) => node],
            [wide(t.column.user), ({ user }) => user],
          ]}
        >
          {(shown) => <TaskRows tasks={shown} />}
        </SortedTable>
      )}
      {tasks?.length === 0 && !error && unreachableNodes.length === 0 && (
        <p className="kv-quiet">{onlyFailed ? t.tasks.noneFailed : emptyText}</p>
      )}
      {hasOlder && (
        <Button size="sm" variant="secondary" onClick={() => setCount(count + PAGE_SIZE)}>
          {t.tasks.older}
        </Button>
      )}
    </Panel>
  );
}
