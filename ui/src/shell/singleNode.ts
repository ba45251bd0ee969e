/** Hides the tabs that a single node can't use: those that need root, and the empty ones of a cluster. */

import { createContext, useContext, useMemo } from "react";
import { useLive } from "../api/live";
import { on } from "../api/topics";
import { usesHa } from "../ha/model";
import { usePossible } from "../problems/useProblems";
import { hasPeers, type Cluster } from "../tree/model";
import type { Tab } from "./route";

export type HiddenTabs = ReadonlySet<Tab | undefined>;

const NEED_ROOT: readonly Tab[] = [
  "cluster",
  "networks",
  "network",
  "firewall",
  "disks",
  "devices",
  "updates",
  "journal",
];

export const HiddenTabsContext = createContext<HiddenTabs>(new Set());

/** Returns the tabs that the navigation and the search leave out. Their URLs still work. */
export const useHiddenTabs = (): HiddenTabs => useContext(HiddenTabsContext);

/** Finds the value for `HiddenTabsContext`. Sends requests only on a single node. */
export function useUnusedTabs(cluster: Cluster): HiddenTabs {
  const isSingle = cluster.nodes.length > 0 && !hasPeers(cluster);
  const options = { missing: null, enabled: isSingle };
  const rules = useLive(["ha", "rules in use"], "/cluster/ha/rules", [on.file("ha/rules.cfg")], options);
  const resources = useLive(
    ["ha", "resources in use"],
    "/cluster/ha/resources",
    [on.file("ha/resources.cfg")],
    options,
  );
  const jobs = useLive(
    ["replication", "jobs in use"],
    "/cluster/replication",
    [on.file("replication.cfg")],
    options,
  );
  const copies = useLive(
    ["replication", "copies in use"],
    "/kvorum/orphaned-copies",
    [on.file("replication.cfg"), on.taskEnd],
    options,
  );
  // A request fails if its file can't be read. The tab then shows the reason.
  const areEmpty = (...lists: { data?: unknown[] | null; isError: boolean }[]) =>
    lists.every(({ data, isError }) => !isError && !data?.length);
  const hidesHa = isSingle && !usesHa(cluster) && areEmpty(rules, resources);
  const hidesReplication = isSingle && areEmpty(jobs, copies);
  const { root } = usePossible(cluster);
  return useMemo(
    () =>
      new Set<Tab>([
        ...(hidesHa ? ["ha" as const] : []),
        ...(hidesReplication ? ["replication" as const] : []),
        ...(root ? [] : NEED_ROOT),
      ]),
    [hidesHa, hidesReplication, root],
  );
}
