/** Hides the tabs that only a cluster needs on a single node, unless they have something to show. */

import { createContext, useContext, useMemo } from "react";
import { useLive } from "../api/live";
import { usesHa } from "../ha/model";
import { hasPeers, type Cluster } from "../tree/model";
import type { Tab } from "./route";

export type HiddenTabs = ReadonlySet<Tab | undefined>;

export const HiddenTabsContext = createContext<HiddenTabs>(new Set());

/** Returns the tabs that the navigation and the search leave out. Their URLs still work. */
export const useHiddenTabs = (): HiddenTabs => useContext(HiddenTabsContext);

/** Finds the value for `HiddenTabsContext`. Sends requests only on a single node. */
export function useUnusedTabs(cluster: Cluster): HiddenTabs {
  const isSingle = cluster.nodes.length > 0 && !hasPeers(cluster);
  const options = { missing: null, enabled: isSingle };
  const rules = useLive(["ha", "rules in use"], "/cluster/ha/rules", options);
  const resources = useLive(["ha", "resources in use"], "/cluster/ha/resources", options);
  const jobs = useLive(["replication", "jobs in use"], "/cluster/replication", options);
  const copies = useLive(["replication", "copies in use"], "/kvorum/orphaned-copies", options);
  // A request fails if its file can't be read. The tab then shows the reason.
  const areEmpty = (...lists: { data?: unknown[] | null; isError: boolean }[]) =>
    lists.every(({ data, isError }) => !isError && !data?.length);
  const hidesHa = isSingle && !usesHa(cluster) && areEmpty(rules, resources);
  const hidesReplication = isSingle && areEmpty(jobs, copies);
  return useMemo(
    () =>
      new Set<Tab>([
        ...(hidesHa ? ["ha" as const] : []),
        ...(hidesReplication ? ["replication" as const] : []),
      ]),
    [hidesHa, hidesReplication],
  );
}
