/** The banner that tells a failure on every view: which nodes are offline, and what becomes of their guests. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { useRescues, type Rescue } from "../api/ha";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { inSight } from "../problems/causes";
import { useProblems } from "../problems/useProblems";
import { lackingPrivilege } from "../replication/copyModel";
import { laterDialog } from "../shell/later";
import { Act } from "../shell/parts";
import type { Route } from "../shell/route";
import { isLost, isOffline, labelOf, labelsOf, type Cluster, type Guest, type Node } from "../tree/model";
import { awaitsConfirmation, isRecoveredByHa, readHa, vmidOf, waitReason, type HaStatus } from "./model";
import { hasFailed, MAX_BUTTONS, Rescued } from "./Rescued";
import { useElapsedSeconds, useHaIfUsed } from "./status";

const ConfirmOffDialog = laterDialog(async () => (await import("./dialogs")).ConfirmOffDialog);
const RecoveryDialog = laterDialog(async () => (await import("../replication/Recovery")).RecoveryDialog);

/**
 * The overview also tells of all rescued guests, and a guest's view of that guest.
 * The banner leaves out what the view's list of problems says.
 */
export function Outages({ cluster, route }: { cluster: Cluster; route: Route }) {
  const t = useText();
  const offline = cluster.nodes.filter(isLost);
  const { rows, receivedAt } = useHaIfUsed(cluster);
  const elapsed = useElapsedSeconds(receivedAt, offline.length > 0 && rows !== undefined);
  const viewed = route.view === "guest" ? route.vmid : undefined;
  const isOverview = route.view === "datacenter" && (route.tab ?? "summary") === "summary";
  const rescues = useRescues(
    offline.length > 0 || (cluster.nodes.length > 1 && (isOverview || viewed !== undefined)),
  );
  const { causes } = useProblems(cluster);
  const hasList = isOverview || (route.view === "guest" && (route.tab ?? "summary") === "summary");
  const listed = hasList ? inSight(causes) : [];
  const isListed = (code: string, id: string | number) =>
    listed.some((each) => each.code === code && each.object.id === String(id));
  const starting = cluster.guests.filter(({ state }) => state === "starting");
  const rescued = rescues.flatMap((rescue) => {
    const isTold = rescue.node !== rescue.source && (isOverview || rescue.vmid === viewed);
    const guest = isTold ? cluster.guests.find(({ vmid }) => vmid === rescue.vmid) : undefined;
    if (!guest || guest.state === "starting" || guest.state === "unknown") return [];
    if (hasFailed(guest) && isListed("ha-error", guest.vmid)) return [];
    // The overview's list of problems tells of a node's return.
    const isOver = isOverview && !rescue.damaged && !isOffline(cluster, rescue.source);
    return isOver && !hasFailed(guest) ? [] : [{ ...rescue, guest }];
  });
  // Without quorum, this node may be the one that is cut off. The quorum's banner explains that case.
  if (offline.length + starting.length + rescued.length === 0 || !cluster.quorate) return null;
  const ha = rows && readHa(rows, cluster.nodes);
  const affected = offline.filter(({ guests }) => guests.some(({ state }) => state !== "template"));
  const isFailure = rescued.some(({ guest }) => hasFailed(guest));
  const hasStory = affected.length + starting.length + rescued.length > 0;
  const namesOffline = offline.some(({ name }) => !isOverview || !isListed("node-offline", name));
  if (!hasStory && !namesOffline) return null;
  const title = () => {
    const names = offline.map(({ name }) => name).join(", ");
    if (namesOffline) return t.outage.title(names, offline.length);
    if (affected.length > 0) return t.outage.guestsOf(names);
    if (rescued.length === 0) return t.outage.failover;
    if (isFailure) return t.outage.failed;
    const sources = [...new Set(rescued.map(({ source }) => source))].join(", ");
    return rescued.every(({ damaged }) => damaged)
      ? t.outage.diskFailed(sources)
      : t.outage.rescuedFrom(sources);
  };
  const calm = offline.length > 0 ? "warning" : "info";
  // The view of a guest has the button itself, with more about its copies.
  const offered = rescues.filter(({ vmid }) => vmid !== viewed);
  return (
    <Alert
      className="kv-outages"
      isInline
      variant={affected.length > 0 || isFailure ? "danger" : calm}
      title={title()}
    >
      {hasStory && (
        <div className="kv-story">
          {affected.map((node) => (
            <Outage key={node.name} node={node} ha={ha} elapsed={elapsed} rescues={offered} />
          ))}
          {[...new Set(starting.map(({ node }) => node))].map((target) => (
            <p key={target}>
              <strong>{labelsOf(starting.filter(({ node }) => node === target))}:</strong>{" "}
              {t.outage.starting(target)}
            </p>
          ))}
          <Rescued rescued={rescued} cluster={cluster} />
        </div>
      )}
    </Alert>
  );
}

interface OutageProps {
  node: Node;
  ha: HaStatus | undefined;
  elapsed: number;
  rescues: readonly Rescue[];
}

function Outage({ node, ha, elapsed, rescues }: OutageProps) {
  const t = useText();
  const may = useRights();
  const [confirming, setConfirming] = useState(false);
  const managed = new Map(ha?.managed.map((entry) => [vmidOf(entry.sid), entry]));
  const replicas = new Map(rescues.map(({ vmid, replica }) => [vmid, replica]));
  const startable: { guest: Guest; fate: string; replica: string }[] = [];
  const guestsByFate = new Map<string, Guest[]>();
  for (const guest of node.guests.filter(({ state }) => state !== "template")) {
    const entry = managed.get(guest.vmid);
    const reason = ha && entry && waitReason(entry, ha, t, elapsed);
    const isWatched = !["disabled", "ignored", undefined].includes(guest.resource.hastate);
    const fate = reason ? t.outage.waits(reason) : isWatched ? t.outage.watched : t.outage.down(node.name);
    const replica = isRecoveredByHa(guest) ? undefined : replicas.get(guest.vmid);
    if (replica !== undefined && startable.length < MAX_BUTTONS) startable.push({ guest, fate, replica });
    else guestsByFate.set(fate, [...(guestsByFate.get(fate) ?? []), guest]);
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
      {startable.map((each) => (
        <Startable key={each.guest.vmid} {...each} />
      ))}
      {needsConfirmation && (
        <p>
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

/** A guest that stays off by itself, with the button that starts it from its replica. */
function Startable({ guest, fate, replica }: { guest: Guest; fate: string; replica: string }) {
  const t = useText();
  const may = useRights();
  const [isOpen, setOpen] = useState(false);
  const lacking = lackingPrivilege("start", { kind: "replica", node: replica }, (...any) =>
    may(`/vms/${guest.vmid}`, ...any),
  );
  return (
    <div className="kv-inline">
      <p>
        <strong>{labelOf(guest)}:</strong> {fate}
      </p>
      <Act
        name={t.outage.fromReplica(replica)}
        label={`${t.outage.fromReplica(replica)}: ${labelOf(guest)}`}
        refused={lacking && t.rights.lacks(lacking)}
        onClick={() => setOpen(true)}
      />
      {isOpen && <RecoveryDialog guest={guest} onClose={() => setOpen(false)} />}
    </div>
  );
}
