/** The requests for the cluster's log, its changes and the nodes' journals. They have no events, so they are polled. */

import type { Row } from "./answers";
import { call } from "./client";
import { nodePath } from "./paths";
import { keepPreviousData, POLL_MS, useQuery } from "./query";
import { on } from "./topics";

/** The most lines that a node sends in one answer. */
export const MAX_JOURNAL_LINES = 5000;

export type ClusterLogRow = Row<"/cluster/log">;

export const useClusterLogRows = () =>
  useQuery({
    queryKey: ["cluster log"],
    changedBy: [on.time],
    queryFn: () => call("GET", "/cluster/log", { max: 1000 }),
  });

export type Change = Row<"/kvorum/cluster/changes">;

/** An answer may read three nodes' whole histories, so this asks only once a minute. */
export const useChanges = () =>
  useQuery({
    queryKey: ["changes"],
    changedBy: [on.time],
    queryFn: () => call("GET", "/kvorum/cluster/changes", { limit: 500 }),
    refetchInterval: 60_000,
    refetchOnMount: "always",
  });

/** Returns the last `count` lines before `until` (Unix seconds), the newest first. */
export const useJournal = (node: string, count: number, until: number | undefined, follows: boolean) =>
  useQuery({
    queryKey: ["journal", node, count, until],
    changedBy: [on.time],
    queryFn: async () => {
      const items = await call("GET", `${nodePath(node)}/journal`, { lastentries: count, until });
      return items.slice(1, -1).reverse(); // The first and the last item are cursors.
    },
    refetchInterval: follows && POLL_MS,
    placeholderData: keepPreviousData,
  });
