/** The banner that names the offline nodes on every view, and says what becomes of their VMs. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { laterDialog } from "../shell/later";
import { Act } from "../shell/parts";
import { labelsOf, type Cluster, type Guest, type Node } from "../tree/model";
import { awaitsConfirmation, readHa, vmidOf, waitReason, type HaStatus } from "./model";
import { useElapsedSeconds, useHaIfUsed } from "./status";

const ConfirmOffDialog = laterDialog(async () => (await import("./dialogs")).ConfirmOffDialog);

export function Outages({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const offline = cluster.nodes.filter(({ state }) => state === "offline");
  const { rows, receivedAt } = useHaIfUsed(cluster);
  const elapsed = useElapsedSeconds(receivedAt, offline.length > 0 && rows !== undefined);
  // Without quorum, this node may be the one that is cut off. The quorum's banner explains that case.
  if (offline.length === 0 || !cluster.quorate) return null;
  const ha = rows && readHa(rows, cluster.nodes);
  const affected = offline.filter(({ guests }) => guests.some(({ state }) => state !== "template"));
  return (
    <Alert
      className="kv-outages"
      isInline
      variant={affected.length > 0 ? "danger" : "warning"}
      title={t.outage.title(offline.map(({ name }) => name).join(", "), offline.length)}
    >
      {affected.length > 0 &&
        affected.map((node) => <Outage key={node.name} node={node} ha={ha} elapsed={elapsed} />)}
    </Alert>
  );
}

function Outage({ node, ha, elapsed }: { node: Node; ha: HaStatus | undefined; elapsed: number }) {
  const t = useText();
  const may = useRights();
  const [confirming, setConfirming] = useState(false);
  const managed = new Map(ha?.managed.map((entry) => [vmidOf(entry.sid), entry]));
  const guestsByFate = new Map<string, Guest[]>();
  for (const guest of node.guests.filter(({ state }) => state !== "template")) {
    const entry = managed.get(guest.vmid);
    const reason = ha && entry && waitReason(entry, ha, t, elapsed);
    const isWatched = !["disabled", "ignored", undefined].includes(guest.resource.hastate);
    const fate = reason ? t.outage.waits(reason) : isWatched ? t.outage.watched : t.outage.down(node.name);
    guestsByFate.set(fate, [...(guestsByFate.get(fate) ?? []), guest]);
  }
  const needsConfirmation = ha?.managed.some(
    (entry) => entry.node === node.name && awaitsConfirmation(entry, ha),
  );
  return (
    <>
      {[...guestsByFate].map(([fate, guests]) => (
        <p key={guests[0]?.vmid}>
          <strong>{labelsOf(guests)}:</strong> {fate}
        </p>
      ))}
      {needsConfirmation && (
        <p className="kv-spaced">
          <Act
            name={t.ha.isOff(node.name)}
            refused={may("/", "Sys.Console") ? undefined : t.rights.lacks("Sys.Console")}
            onClick={() => setConfirming(true)}
          />
        </p>
      )}
      {confirming && <ConfirmOffDialog node={node.name} onClose={() => setConfirming(false)} />}
    </>
  );
}
