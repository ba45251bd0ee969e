/** Names tasks with the present names of their guests. A task of an earlier guest with the id gets no name. */

import { useMemo } from "react";
import { useResources, useTasks } from "../api/live";
import type { TaskRow } from "../api/types";
import { useText } from "../i18n/text";
import { isNamed } from "../tree/model";
import { deletions, isOfEarlierGuest, taskTitle } from "./model";

export function useTaskTitle(): (task: TaskRow) => string {
  const t = useText();
  const resources = useResources().data;
  const names = useMemo(
    () =>
      new Map(
        resources?.flatMap(({ vmid, name }) =>
          vmid && name && isNamed({ vmid, name }) ? [[String(vmid), name]] : [],
        ),
      ),
    [resources],
  );
  const tasks = useTasks().data;
  const deleted = useMemo(() => deletions(tasks ?? []), [tasks]);
  return (task) => taskTitle(task, t, isOfEarlierGuest(task, deleted) ? undefined : names);
}
