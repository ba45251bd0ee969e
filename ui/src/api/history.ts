/** The tasks of a node or guest, as far back as the nodes keep them. */

import { useQuery } from "@tanstack/react-query";
import { isConsole, newest } from "../tasks/model";
import { call, isSilent } from "./client";
import { useTasks } from "./live";
import { nodePath } from "./paths";
import type { TaskRow } from "./types";

/** Selects the tasks to list: all tasks of `nodes`, or only those of the guest `vmid`. */
export interface Whose {
  nodes: readonly string[];
  /** Offline nodes, which are not asked. */
  offline?: readonly string[];
  vmid?: number;
}

export interface History {
  tasks: TaskRow[] | undefined;
  /** Whether there are older tasks. */
  more: boolean;
  /** The nodes that did not answer, so their tasks are missing. */
  silent: readonly string[];
  error: Error | null;
}

/** Returns the newest `count` tasks, leaving out console sessions. If `failed` is true, returns only failed tasks. */
export function useHistory({ nodes, offline = [], vmid }: Whose, count: number, failed: boolean): History {
  const live = useTasks().data ?? [];
  const asked = useQuery({
    queryKey: ["history", vmid ?? "", nodes.join(), count, failed],
    queryFn: async () => {
      const wanted = { vmid, limit: count, source: "all", errors: failed ? 1 : undefined };
      const answers = await Promise.allSettled(nodes.map((node) => call<TaskRow[]>("GET", `${nodePath(node)}/tasks`, wanted)));
      const told = answers.flatMap((answer) => (answer.status === "fulfilled" ? [answer.value] : []));
      const refused = answers.find((answer) => answer.status === "rejected");
      if (told.length === 0 && refused) throw refused.reason as Error;
      const silent = nodes.filter((_, at) => {
        const answer = answers[at];
        return answer?.status === "rejected" && isSilent(answer.reason);
      });
      return { tasks: told.flat(), more: told.some((rows) => rows.length >= count), silent };
    },
    placeholderData: (before) => before,
  });
  const own = live.filter((task) => nodes.includes(task.node) && (vmid === undefined || task.id === String(vmid)));
  const known = asked.data?.tasks;
  const all = newest([...(known ?? []), ...own], count, failed);
  return {
    tasks: known === undefined && !asked.error ? undefined : all.filter((task) => !isConsole(task)),
    more: asked.data?.more ?? false,
    silent: [...offline, ...(asked.data?.silent ?? [])],
    error: asked.error,
  };
}
