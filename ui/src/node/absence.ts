/** Says why a node can't be reached, in the words of its state. Pure. */

import type { Dictionary } from "../i18n/en";
import { plannedStateOf, type Cluster } from "../tree/model";

type Nodes = Pick<Cluster, "nodes">;

/** Returns a sentence such as "Node n2 is asleep." */
export function absenceText(cluster: Nodes, node: string, t: Dictionary): string {
  const planned = plannedStateOf(cluster, node);
  return planned ? t.sleep.sentences[planned](node) : t.outage.title(node, 1);
}

/** Like `absenceText`, for a view of one of the node's guests. */
export function guestsNodeText(cluster: Nodes, node: string, t: Dictionary): string {
  return plannedStateOf(cluster, node) ? absenceText(cluster, node, t) : t.outage.offline(node);
}
