/** Offers a node's actions to its view, to the tree's menu and to the search, and shows their dialog. */

import { createContext, useCallback, useContext, useState, type ReactNode } from "react";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { usePossible } from "../problems/useProblems";
import { laterDialog } from "../shell/later";
import { isInMaintenance, isLost, type Cluster, type Node } from "../tree/model";
import { nodeRefusal, type NodeAction } from "./refusal";

const NodeDialog = laterDialog(async () => (await import("./NodeDialog")).NodeDialog);
const Context = createContext<(node: string, action: NodeAction) => void>(() => undefined);

/** Returns the function that opens the dialog of a node's action. */
export const useBeginNodeAction = () => useContext(Context);

export function NodeActionsProvider({ cluster, children }: { cluster: Cluster; children: ReactNode }) {
  const [dialog, setDialog] = useState<{ name: string; action: NodeAction }>();
  const node = cluster.nodes.find(({ name }) => name === dialog?.name);
  const begin = useCallback((name: string, action: NodeAction) => setDialog({ name, action }), []);
  return (
    <Context value={begin}>
      {children}
      {dialog && node && (
        <NodeDialog
          node={node}
          action={dialog.action}
          cluster={cluster}
          onClose={() => setDialog(undefined)}
        />
      )}
    </Context>
  );
}

/** Returns a node's actions in the order of their buttons. */
export function useNodeChoices(
  node: Node,
  cluster: Cluster,
): { action: NodeAction; refused: string | undefined }[] {
  const t = useText();
  const may = useRights();
  const { root } = usePossible(cluster);
  const hasPeers = cluster.nodes.length > 1;
  const maintenance: NodeAction[] = hasPeers
    ? [isInMaintenance(node) ? "endMaintenance" : "maintenance"]
    : [];
  const whenOffline: NodeAction[] = isLost(node) ? ["wake", "leaveOff"] : ["wake"];
  const sleep: NodeAction[] = !hasPeers ? [] : node.state === "offline" ? whenOffline : ["sleep"];
  return [...maintenance, ...sleep, "reboot" as const, "shutdown" as const].map((action) => ({
    action,
    refused: !root ? t.power.needsRoot : nodeRefusal(node, action, cluster, may, t),
  }));
}
