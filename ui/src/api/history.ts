/** The tasks of a node or guest, as far back as the nodes keep them. */

import { deletions, isConsole, isOfEarlierGuest, newest } from "../tasks/model";
import { call, isSilent } from "./client";
import { inTurns } from "./inTurns";
import { useTasks } from "./live";
import { nodePath } from "./paths";
import { useQuery } from "./query";
import { on } from "./topics";
import type { TaskRow } from "./types";

/** Selects the tasks to list: all tasks of `nodes`, or only those of the guest `vmid`. */
export interface TaskScope {
  nodes: readonly string[];
  /** Offline nodes, which are not asked. */
  offline?: readonly string[];
  vmid?: number;
}

export interface History {
  tasks: TaskRow[] | undefined;
  /** Whether there are older tasks. */
  hasOlder: boolean;
  /** The nodes that did not answer, so their tasks are missing. */
  unreachableNodes: readonly string[];
  error: Error | null;
}

/**
 * Returns the newest `count` tasks, leaving out console sessions, and those of an earlier guest with the id.
 * If `onlyFailed` is true, returns only failed tasks.
 */
export function useHistory(
  { nodes, offline = [], vmid }: TaskScope,
  count: number,
  onlyFailed: boolean,
  enabled = true,
): History {
  const liveTasks = useTasks().data ?? [];
  const query = useQuery({
    queryKey: ["history", vmid ?? "", nodes.join(), count, onlyFailed],
    enabled,
    changedBy: [on.taskEnd, on.members],
    queryFn: async () => {
      const parameters = { vmid, limit: count, source: "all", errors: onlyFailed ? 1 : undefined };
      const answers = await inTurns(nodes, (node) => call("GET", `${nodePath(node)}/tasks`, parameters));
      const taskLists = answers.flatMap((answer) => (answer.status === "fulfilled" ? [answer.value] : []));
      const rejection = answers.find((answer) => answer.status === "rejected");
      if (taskLists.length === 0 && rejection) throw rejection.reason as Error;
      const unreachable = nodes.filter((_, index) => {
        const answer = answers[index];
        return answer?.status === "rejected" && isSilent(answer.reason);
      });
      return {
        tasks: taskLists.flat(),
        hasOlder: taskLists.some((rows) => rows.length >= count),
        unreachable,
      };
    },
    placeholderData: (previous) => previous,
  });
  const liveInScope = liveTasks.filter(
    (task) => nodes.includes(task.node) && (vmid === undefined || task.id === String(vmid)),
  );
  const fetched = query.data?.tasks;
  const known = [...(fetched ?? []), ...liveInScope];
  const deleted = deletions(vmid === undefined ? [] : known);
  const all = newest(known, count, onlyFailed);
  const merged = all.filter((task) => !isOfEarlierGuest(task, deleted));
  return {
    tasks: fetched === undefined && !query.error ? undefined : merged.filter((task) => !isConsole(task)),
    hasOlder: merged.length === all.length && (query.data?.hasOlder ?? false),
    unreachableNodes: [...offline, ...(query.data?.unreachable ?? [])],
    error: query.error,
  };
}
