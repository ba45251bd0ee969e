/** The requests for the cluster's log and the nodes' journals. Both have no events, so they are polled. */

import { keepPreviousData, useQuery } from "@tanstack/react-query";
import type { Row } from "./answers";
import { call } from "./client";
import { POLL_MS } from "./live";
import { nodePath } from "./paths";

/** The most lines that a node sends in one answer. */
export const MAX_JOURNAL_LINES = 5000;

export type ClusterLogRow = Row<"/cluster/log">;

export const useClusterLogRows = () =>
  useQuery({
    queryKey: ["cluster log"],
    queryFn: () => call("GET", "/cluster/log", { max: 1000 }),
    refetchInterval: POLL_MS,
  });

/** Returns the last `count` lines before `until` (Unix seconds), the newest first. */
export const useJournal = (node: string, count: number, until: number | undefined, follows: boolean) =>
  useQuery({
    queryKey: ["journal", node, count, until],
    queryFn: async () => {
      const items = await call("GET", `${nodePath(node)}/journal`, { lastentries: count, until });
      return items.slice(1, -1).reverse(); // The first and the last item are cursors.
    },
    refetchInterval: follows && POLL_MS,
    placeholderData: keepPreviousData,
  });
