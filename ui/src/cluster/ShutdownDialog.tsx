/** Says what a shutdown of the whole cluster does, and asks for confirmation. */

import { Alert } from "@patternfly/react-core";
import { shutDownCluster } from "../api/actions";
import { useProtectionText } from "../i18n/protection";
import { useText } from "../i18n/text";
import { absenceText } from "../node/absence";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { isLost, labelsOf, type Cluster, type Node } from "../tree/model";

const MAX_NAMED = 12;

export function ShutdownDialog({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const t = useText();
  const { shutdown: p } = useProtectionText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const names = (nodes: readonly Node[]) => nodes.map(({ name }) => name).join(", ");
  const lost = names(cluster.nodes.filter(isLost));
  const resting = cluster.nodes.filter((node) => node.state === "offline" && !isLost(node));
  const running = cluster.guests.filter((guest) => guest.state === "running" || guest.state === "paused");
  return (
    <Dialog
      title={p.title(cluster.name ?? "")}
      attempt={state}
      submit={p.open}
      danger
      onSubmit={() => void attempt(() => shutDownCluster().then(follow).then(onClose))}
      onClose={onClose}
    >
      {lost && <Alert isInline variant="warning" title={p.offline(lost)} />}
      {resting.map(({ name }) => (
        <Alert key={name} isInline variant="info" title={absenceText(cluster, name, t)} />
      ))}
      <Facts
        facts={[
          [t.guests, labelsOf(running, MAX_NAMED) || t.ha.outlook.nobody],
          [t.nodes, names(cluster.nodes.filter(({ state }) => state !== "offline"))],
        ]}
      />
      <p>{p.text}</p>
      <p>{p.afterwards}</p>
    </Dialog>
  );
}
