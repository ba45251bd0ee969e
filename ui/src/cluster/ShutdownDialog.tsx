/** Says what a shutdown of the whole cluster does, and asks for confirmation. */

import { Alert } from "@patternfly/react-core";
import { shutDownCluster } from "../api/actions";
import { useProtectionText } from "../i18n/protection";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { labelsOf, type Cluster } from "../tree/model";

const MAX_NAMED = 12;

export function ShutdownDialog({ cluster, onClose }: { cluster: Cluster; onClose: () => void }) {
  const t = useText();
  const { shutdown: p } = useProtectionText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const names = (offline: boolean) =>
    cluster.nodes.flatMap((node) => ((node.state === "offline") === offline ? [node.name] : [])).join(", ");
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
      {names(true) && <Alert isInline variant="warning" title={p.offline(names(true))} />}
      <Facts
        facts={[
          [t.guests, labelsOf(running, MAX_NAMED) || t.ha.outlook.nobody],
          [t.nodes, names(false)],
        ]}
      />
      <p>{p.text}</p>
      <p>{p.afterwards}</p>
    </Dialog>
  );
}
