/** Names a node's actions, and explains why one is not allowed. Pure. */

import type { May } from "../api/rights";
import type { Dictionary } from "../i18n/en";
import type { Cluster, Node } from "../tree/model";
import { absenceText } from "./absence";

export type NodeAction =
  "maintenance" | "endMaintenance" | "reboot" | "shutdown" | "sleep" | "wake" | "leaveOff";

/** Returns why an action is refused, or undefined. A node without quorum can still be rebooted or shut down. */
export function nodeRefusal(
  node: Node,
  action: NodeAction,
  cluster: Cluster,
  may: May,
  t: Dictionary,
): string | undefined {
  const isPower = action !== "maintenance" && action !== "endMaintenance";
  const isForOffline = action === "wake" || action === "leaveOff";
  if (node.state === "offline" && !isForOffline) return absenceText(cluster, node.name, t);
  if ((!isPower || action === "sleep" || action === "leaveOff") && !cluster.quorate)
    return t.quorum.actionRefused;
  const [path, privilege] = isPower ? [`/nodes/${node.name}`, "Sys.PowerMgmt"] : ["/", "Sys.Console"];
  return may(path, privilege) ? undefined : t.rights.lacks(privilege);
}
