/** Says what a reboot, a shutdown or a maintenance means for quorum and guests, and asks for confirmation. */

import { useEffect, useRef, useState } from "react";
import { Alert } from "@patternfly/react-core";
import { powerNode } from "../api/actions";
import { call } from "../api/client";
import { succeeds } from "../api/containers";
import { setMaintenance, useHaStatus, useOutlook } from "../api/ha";
import { useRights } from "../api/rights";
import { leaveOff, useSleepPlan, wakeNode } from "../api/sleep";
import { EnableHa } from "../ha/EnableHa";
import { readHa, withoutQuorumText } from "../ha/model";
import { useArmedNodes } from "../ha/status";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { readUpid } from "../tasks/model";
import { isInMaintenance, isVm, labelsOf, type Cluster, type Guest, type Node } from "../tree/model";
import { useEvacuation } from "./useEvacuation";
import type { NodeAction } from "./refusal";
import { Notes, SleepDialog } from "./SleepDialog";

const MAX_NAMED = 12;

interface Props {
  node: Node;
  action: NodeAction;
  cluster: Cluster;
  onClose: () => void;
}

export function NodeDialog({ action, ...props }: Props) {
  if (action === "sleep") return <SleepDialog {...props} />;
  if (action === "wake") return <WakeDialog {...props} />;
  if (action === "leaveOff") return <LeaveOffDialog {...props} />;
  return action === "reboot" || action === "shutdown" ? (
    <PowerDialog {...props} action={action} />
  ) : (
    <MaintenanceDialog {...props} action={action} />
  );
}

/** Returns a node's running guests: those that HA manages, and the others. */
function runningOn({ guests }: Node): [managed: Guest[], others: Guest[]] {
  const running = guests.filter(({ state }) => state === "running" || state === "paused");
  const isManaged = ({ resource }: Guest) => (resource.hastate ?? "ignored") !== "ignored";
  return [running.filter(isManaged), running.filter((guest) => !isManaged(guest))];
}

const named = (guests: readonly Guest[]): string => labelsOf(guests, MAX_NAMED);

function PowerDialog({ node, action, cluster, onClose }: Props & { action: "reboot" | "shutdown" }) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  const { data, isPending } = useOutlook();
  const outlook = data?.find((row) => row.node === node.name);
  const armed = useArmedNodes(cluster).filter(({ name }) => name !== node.name);
  const hasPeers = cluster.nodes.length > 1;
  const endsQuorum = hasPeers && cluster.quorate && outlook !== undefined && !outlook.quorate;
  const haOutcome = hasPeers && outlook?.quorate ? t.ha.outlook.then[outlook[action]] : undefined;
  const [underHa, outsideHa] = runningOn(node);
  // Without quorum, a guest under HA could not run on the other nodes either. The other guests can.
  const isLeftToHa = outlook?.[action] === "move" || !outlook?.quorate;
  const evacuation = useEvacuation(
    hasPeers && cluster.quorate && outlook ? [...(isLeftToHa ? [] : underHa), ...outsideHa] : [],
    cluster.nodes.filter((other) => !isInMaintenance(other)),
    t.power.moveFirst,
    true,
  );
  const { moving } = evacuation;
  const staying = (guests: Guest[]) =>
    named(guests.filter(({ vmid }) => !moving.some((guest) => guest.vmid === vmid)));
  const [managed, others] = [staying(underHa), staying(outsideHa)];
  const isOpen = useIsMounted();
  const [hasMoves, setHasMoves] = useState(false);
  const submit = async () => {
    setHasMoves(moving.length > 0);
    const upids = await evacuation.start();
    await Promise.all(upids.map((upid) => succeeds(readUpid(upid)?.node ?? "", upid, isOpen)));
    const rows = upids.length > 0 ? await call("GET", "/cluster/resources", { type: "vm" }) : [];
    if (!isOpen()) return;
    const here = rows.flatMap((row) => ("vmid" in row && row.node === node.name ? [row.vmid] : []));
    if (moving.some(({ vmid }) => here.includes(vmid))) throw new Error(t.power.notMoved);
    await powerNode(node.name, action);
    onClose();
  };
  const stopping = [others, haOutcome ? "" : managed].filter(Boolean).join(", ");
  const quorumText = outlook === undefined ? t.unknown : outlook.quorate ? t.power.quorumStays : undefined;
  return (
    <Dialog
      title={t.power.titles[action](node.name)}
      attempt={state}
      submit={t.power.names[action]}
      danger
      ready={!isPending && !evacuation.isChecking}
      onSubmit={() => void attempt(submit)}
      onClose={onClose}
    >
      {endsQuorum && (
        <Alert isInline variant="danger" title={t.power.quorumEnds(node.name)}>
          {armed.length > 0 ? withoutQuorumText(armed, t) : t.power.othersRun}
        </Alert>
      )}
      <Facts
        facts={[
          [t.quorum.title, hasPeers && cluster.quorate && !isPending ? quorumText : undefined],
          [t.power.shutDown, stopping || (managed || moving.length > 0 ? undefined : t.ha.outlook.empty)],
          [t.ha.resources, managed && haOutcome && `${managed} (${haOutcome})`],
        ]}
      />
      {state.working && hasMoves ? <p role="status">{t.power.waitsForMoves}</p> : evacuation.form}
      <p>
        {t.power.texts[action]} {node.local && t.power.local}
      </p>
    </Dialog>
  );
}

/** Returns a function that tells whether the component still shows. */
function useIsMounted(): () => boolean {
  const isMounted = useRef(false);
  useEffect(() => {
    isMounted.current = true;
    return () => {
      isMounted.current = false;
    };
  }, []);
  return () => isMounted.current;
}

function WakeDialog({ node, onClose }: Pick<Props, "node" | "onClose">) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  const notes = useSleepPlan(node.name).data?.notes ?? [];
  return (
    <Dialog
      title={t.power.titles.wake(node.name)}
      attempt={state}
      submit={t.power.names.wake}
      onSubmit={() => void attempt(() => wakeNode(node.name).then(onClose))}
      onClose={onClose}
    >
      <p>{t.power.texts.wake}</p>
      <Notes notes={notes.filter(({ code }) => code === "packet-fails")} />
    </Dialog>
  );
}

function LeaveOffDialog({ node, onClose }: Pick<Props, "node" | "onClose">) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  const { follow } = useTaskFocus();
  return (
    <Dialog
      title={t.power.titles.leaveOff(node.name)}
      attempt={state}
      submit={t.power.names.leaveOff}
      onSubmit={() => void attempt(() => leaveOff(node.name).then(follow).then(onClose))}
      onClose={onClose}
    >
      <p>{t.power.texts.leaveOff}</p>
    </Dialog>
  );
}

function MaintenanceDialog({ node, action, cluster, onClose }: Props) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  const rows = useHaStatus(useRights()("/", "Sys.Audit")).data;
  const ha = rows && readHa(rows, cluster.nodes);
  const begins = action === "maintenance";
  const [managed, others] = runningOn(node);
  const isOpen = ({ name }: Node) =>
    !ha?.agents.some((agent) => agent.node === name && agent.state === "maintenance");
  const evacuation = useEvacuation(begins ? others : [], cluster.nodes.filter(isOpen), t.power.alsoMove);
  const { moving } = evacuation;
  const fates = useOutlook().data?.find((row) => row.node === node.name)?.guests ?? [];
  const tied = new Set(fates.filter(({ immovable }) => immovable).map(({ vmid }) => vmid));
  const leaving = [...managed.filter(({ vmid }) => !tied.has(vmid)), ...moving];
  const staying = [...managed, ...others].filter(({ vmid }) => !leaving.some((guest) => guest.vmid === vmid));
  const hasHa = ha?.agents.some(({ state: agent }) => agent !== "missing" && agent !== "offline") ?? true;
  // Without HA, a node has no state of maintenance, but its guests can still leave.
  const submit = async () => {
    if (hasHa) await setMaintenance(node.name, begins);
    await evacuation.start();
    onClose();
  };
  return (
    <Dialog
      title={t.power.titles[action](node.name)}
      attempt={state}
      submit={
        !begins
          ? t.power.names.endMaintenance
          : hasHa || moving.length === 0
            ? t.power.begin
            : t.power.onlyMove
      }
      ready={moving.length > 0 ? !evacuation.isChecking : hasHa}
      onSubmit={() => void attempt(submit)}
      onClose={onClose}
    >
      {ha && <EnableHa ha={ha} />}
      <p>{t.power.texts[action]}</p>
      {begins && (
        <Facts
          facts={[
            [t.power.moves, leaving.length > 0 ? named(leaving.filter(isVm)) : t.ha.outlook.nobody],
            [t.power.restarts, named(leaving.filter((guest) => !isVm(guest)))],
            [t.power.stays, named(staying)],
          ]}
        />
      )}
      {evacuation.form}
    </Dialog>
  );
}
