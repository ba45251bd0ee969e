/** Names tasks with the present names of their guests. */

import { useMemo } from "react";
import { useResources } from "../api/live";
import type { TaskRow } from "../api/types";
import { useText } from "../i18n/text";
import { isNamed } from "../tree/model";
import { taskTitle } from "./model";

export function useTaskTitle(): (task: Pick<TaskRow, "type" | "id">) => string {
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
  return (task) => taskTitle(task, t, names);
}
