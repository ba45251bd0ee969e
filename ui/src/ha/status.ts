/** Hooks that bring HA's state into views other than the HA tab. */

import { useEffect, useState } from "react";
import { useHaStatus } from "../api/ha";
import { useRights } from "../api/rights";
import type { Cluster } from "../tree/model";
import { armedNodes, usesHa, type ArmedNode } from "./model";

/** Returns HA's status. Sends no request if HA manages no guest, or if the user may not see the status. */
export function useHaIfUsed(cluster: Cluster) {
  const enabled = useRights()("/", "Sys.Audit") && usesHa(cluster);
  const { data, dataUpdatedAt } = useHaStatus(enabled);
  return { rows: enabled ? data : undefined, receivedAt: dataUpdatedAt };
}

/** Returns the nodes that pause their HA guests, or are reset, when they lose quorum. */
export function useArmedNodes(cluster: Cluster): ArmedNode[] {
  return armedNodes(useHaIfUsed(cluster).rows, cluster.nodes);
}

/**
 * Returns the seconds that have passed since the time `since` (in ms).
 * The value is updated every second while `ticking` is true.
 */
export function useElapsedSeconds(since: number, ticking: boolean): number {
  const [now, setNow] = useState(since);
  useEffect(() => {
    if (!ticking) return;
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, [ticking]);
  return Math.max(0, Math.floor((now - since) / 1000));
}
