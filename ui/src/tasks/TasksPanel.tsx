/** Lists the newest tasks of a node or guest. The user can load older ones, or show only failed ones. */

import { useState } from "react";
import { Alert, Button, Spinner } from "@patternfly/react-core";
import { useHistory, type Whose } from "../api/history";
import { useText } from "../i18n/text";
import { CheckField } from "../shell/fields";
import { Panel } from "../shell/parts";
import { sortTasks } from "./model";
import { TaskList } from "./TaskList";

const PAGE = 50;

export function TasksPanel({ whose, none }: { whose: Whose; none: string }) {
  const t = useText();
  const [count, setCount] = useState(PAGE);
  const [failed, setFailed] = useState(false);
  const { tasks, more, silent, error } = useHistory(whose, count, failed);
  return (
    <Panel
      title={t.tasks.title}
      aside={<CheckField id="failed" label={t.tasks.onlyFailed} checked={failed} onChange={setFailed} />}
    >
      {error && <Alert isInline variant="warning" title={error.message} />}
      {silent.length > 0 && <Alert isInline variant="warning" title={t.tasks.silent(silent.join(", "))} />}
      {tasks === undefined && <Spinner aria-label={t.loading} />}
      {tasks && tasks.length > 0 && (
        <div className="kv-scroll">
          <TaskList tasks={sortTasks(tasks)} />
        </div>
      )}
      {tasks?.length === 0 && !error && silent.length === 0 && <p className="kv-quiet">{failed ? t.tasks.noneFailed : none}</p>}
      {more && (
        <Button size="sm" variant="secondary" onClick={() => setCount(count + PAGE)}>
          {t.tasks.older}
        </Button>
      )}
    </Panel>
  );
}
