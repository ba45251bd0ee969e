/**
 * Converts the HA status for display: the state of the daemons and guests, and the rules as sentences. Pure.
 */

import type {
  Failover,
  Fencing,
  GuestFate,
  HaResource,
  HaRow,
  HaRule,
  NodeOutlook,
  PastFailure,
} from "../api/ha";
import type { Cause } from "../api/client";
import type { Dictionary } from "../i18n/en";
import { duration } from "../i18n/units";
import { labelOf, isPausedByHa, labelsOf, type Cluster, type Guest, type Node } from "../tree/model";

/** The states that an administrator can request for a guest. */
export const REQUESTS = ["started", "stopped", "disabled", "ignored"] as const;
export type Request = (typeof REQUESTS)[number];

/**
 * A node's HA agent, the local resource manager (LRM).
 * It is `missing` if the node is online but the agent doesn't report.
 */
export interface Agent {
  node: string;
  state: "active" | "idle" | "maintenance" | "restart" | "shutdown" | "missing" | "offline";
}

/** The HA settings of a guest. */
export interface Settings {
  sid: string;
  /** The requested state; undefined while the guest is being removed from HA. */
  request: string | undefined;
  maxRestart: number;
  maxRelocate: number;
  comment: string;
}

/** A guest under HA, with its settings and its current state. */
export interface ManagedGuest extends Settings {
  node: string;
  state: string;
  /** What the guest would lack on the other nodes if its own node failed, such as memory or a replica. */
  shortage: string | undefined;
  /** The server's sentence about what the other nodes lack, such as a bridge. */
  lack: string | undefined;
  failover: Failover | undefined;
  fencing: Fencing | undefined;
  waits: HaRow["kvorum-waits"];
}

export interface HaStatus {
  quorate: boolean;
  /** The node that runs the active cluster resource manager (CRM), and whether that daemon is reporting. */
  master: { node: string; alive: boolean } | undefined;
  disarmed: boolean;
  agents: Agent[];
  managed: ManagedGuest[];
}

export function readHa(rows: readonly HaRow[], nodes: readonly Pick<Node, "name" | "state">[]): HaStatus {
  const master = rows.find(({ type }) => type === "master");
  return {
    quorate: Boolean(rows.find(({ type }) => type === "quorum")?.quorate),
    master: master && { node: master.node ?? "", alive: master["kvorum-state"] === "active" },
    disarmed: rows.some((row) => row["armed-state"]?.startsWith("disarm")),
    agents: nodes.map(({ name, state }) => {
      const report = rows.find(
        (row) => row.type === "lrm" && row.node === name && row.timestamp !== undefined,
      );
      if (state === "offline") return { node: name, state };
      return {
        node: name,
        state: report ? ((report["kvorum-state"] ?? "idle") as Agent["state"]) : "missing",
      };
    }),
    managed: rows.filter(({ type }) => type === "service").map(readManaged),
  };
}

function readManaged(row: HaRow): ManagedGuest {
  return {
    ...readSettings(row, row.request_state),
    node: row.node ?? "",
    state: row["kvorum-paused"] ? "paused" : (row.state ?? ""),
    shortage: row["kvorum-lacks"],
    lack: [row["kvorum-lacks"], row["kvorum-waits"]?.cause].includes("fit")
      ? row["kvorum-trouble"]
      : undefined,
    failover: row["kvorum-failover"],
    fencing: row["kvorum-fencing"],
    waits: row["kvorum-waits"],
  };
}

/** Returns the HA settings in a row. The requested state `enabled` is an older name for `started`. */
export function readSettings(row: HaRow | HaResource, request: string | undefined): Settings {
  return {
    sid: row.sid ?? "",
    request: request === "enabled" ? "started" : request,
    maxRestart: Number(row.max_restart ?? 1),
    maxRelocate: Number(row.max_relocate ?? 1),
    comment: row.comment ?? "",
  };
}

/**
 * Returns a warning if the guest lacks what it needs for a failover, or has just failed over to a replica.
 */
export function riskOf({ shortage, failover }: ManagedGuest, t: Dictionary): string | undefined {
  const { risks } = t.ha;
  if (failover?.lost === 0) return risks.losslessFailover(failover.node);
  if (failover) return risks.failover(failover.node, duration(Math.max(failover.lost, 1)));
  if (shortage === undefined) return undefined;
  if (shortage === "memory") return risks.room;
  if (shortage === "replica") return risks.replica;
  return risks.other(causeText(shortage, t));
}

const isRunning = ({ state }: Agent): boolean => state !== "missing" && state !== "offline";

/** The nodes elect a master only once HA has a guest. */
const lacksMaster = ({ master, managed }: HaStatus): boolean => managed.length > 0 && !master?.alive;

/** Returns a sentence that names the missing HA daemons, or undefined if all are running. */
export function missingDaemons(ha: HaStatus, t: Dictionary): string | undefined {
  if (!ha.agents.some(isRunning) && !ha.master?.alive) return t.ha.noDaemon;
  const nodes = ha.agents.filter(({ state }) => state === "missing").map(({ node }) => node);
  if (nodes.length > 0) return t.ha.noAgent(nodes.join(", "));
  return lacksMaster(ha) ? t.ha.noMaster : undefined;
}

/** Returns the nodes on which the HA services must be enabled. */
export function nodesToEnable(ha: HaStatus): string[] {
  const without = ha.agents.filter(({ state }) => state === "missing");
  // If only the master is missing, nobody knows which node lacks its service.
  const nodes = without.length > 0 || !lacksMaster(ha) ? without : ha.agents.filter(isRunning);
  return nodes.map(({ node }) => node);
}

const SETTLED = new Set(["started", "stopped", "disabled", "ignored"]);

/**
 * Returns what a guest is waiting for, or undefined if it has reached its requested state.
 * `elapsed` is the age of the server's answer in seconds.
 */
export function waitReason(
  managed: ManagedGuest,
  ha: HaStatus,
  t: Dictionary,
  elapsed = 0,
): string | undefined {
  const { state, node, fencing } = managed;
  const { waits } = t.ha;
  const reason = ha.quorate && ha.master?.alive ? masterWaitReason(managed, t, elapsed) : undefined;
  if (reason !== undefined) return reason;
  if (SETTLED.has(state)) return undefined;
  if (state === "error") return waits.error;
  if (!ha.quorate || state === "paused") return waits.quorum;
  if (ha.disarmed) return waits.armed;
  if (!ha.master?.alive) return waits.master;
  if (state === "fence") {
    if (!fencing) return waits.fence(node);
    if (fencing.unprotected) return waits.unprotected(node);
    const remaining = fencing.left === undefined ? undefined : duration(fencing.left - elapsed);
    return waits.fencing(node, duration((fencing.silent ?? 0) + elapsed), remaining);
  }
  if (state === "recovery") return waits.recovery;
  if (state === "queued" || state === "deleting") return waits.turn;
  const agent = ha.agents.find((candidate) => candidate.node === node);
  if (state === "freeze" || (agent && !isRunning(agent))) return waits.agent(node);
  return waits.task;
}

/** Returns the HA master's explanation of why a guest is waiting, if it gives one. */
function masterWaitReason({ node, waits }: ManagedGuest, t: Dictionary, elapsed: number): string | undefined {
  const { away, retry, causes } = t.ha.waits;
  if (waits?.cause === "away") return away(node);
  if (waits?.cause === "fence-agent") return t.ha.waits.fenceAgent(node);
  if (waits?.cause === "retry") return retry(duration((waits.left ?? 0) - elapsed));
  const labels: Readonly<Record<string, string>> = causes;
  return waits && Object.hasOwn(labels, waits.cause) ? labels[waits.cause] : undefined;
}

/**
 * Returns whether a guest can only be recovered after an administrator confirms that its unreachable node is
 * off.
 */
export function awaitsConfirmation({ state, node, fencing, waits }: ManagedGuest, ha: HaStatus): boolean {
  const isOffline = ha.agents.some((agent) => agent.node === node && agent.state === "offline");
  if (waits?.cause === "fence-agent") return true;
  return Boolean(fencing?.unprotected) || (state === "freeze" && isOffline && !ha.disarmed);
}

/** A node whose HA guests stop without quorum. `pauses` is undefined if HA's status is unknown. */
export type ArmedNode = Node & { pauses: boolean | undefined };

/**
 * Returns the online nodes that pause their HA guests, or are reset, when they lose quorum.
 * Without HA's status, these are the nodes on which HA runs a guest.
 */
export function armedNodes(rows: readonly HaRow[] | undefined, nodes: readonly Node[]): ArmedNode[] {
  return nodes.flatMap((node): ArmedNode[] => {
    if (node.state === "offline") return [];
    const report = rows?.find(
      (row) => row.type === "lrm" && row.node === node.name && row.timestamp !== undefined,
    );
    if (report) {
      const pauses = Boolean(report["kvorum-pauses"]);
      return report["kvorum-watchdog"] === "active" ? [{ ...node, pauses }] : [];
    }
    if (node.guests.some(isPausedByHa)) return [{ ...node, pauses: true }];
    const isArmed = node.guests.some((guest) => isOn(guest) && guest.resource.hastate === "started");
    return isArmed ? [{ ...node, pauses: undefined }] : [];
  });
}

const isOn = ({ state }: Guest): boolean => state === "running" || state === "paused";

const isManaged = ({ resource }: Guest): boolean => ![undefined, "ignored"].includes(resource.hastate);

/** Says what the loss of quorum does to the running guests of the nodes in `armed`. */
export function withoutQuorumText(armed: readonly ArmedNode[], t: Dictionary): string {
  if (armed.length === 0) return t.quorum.keepRunning;
  const sentences = [true, false, undefined].flatMap((pauses) => {
    const nodes = armed.filter((node) => node.pauses === pauses);
    if (nodes.length === 0) return [];
    const names = nodes.map(({ name }) => name).join(", ");
    const running = nodes.flatMap(({ guests }) => guests.filter(isOn));
    if (pauses === undefined) return t.quorum.pausesOrResets(names);
    return pauses
      ? t.quorum.pauses(names, labelsOf(running.filter(isManaged)))
      : t.quorum.resets(names, nodes.length, labelsOf(running));
  });
  return sentences.join(" ");
}

/** Returns whether HA itself is about to start the guest of a lost node. */
export const isRecoveredByHa = ({ resource }: Guest): boolean =>
  ["started", "starting", "fence"].includes(resource.hastate ?? "");

export const usesHa = ({ guests }: Pick<Cluster, "guests">): boolean =>
  guests.some(({ resource }) => resource.hastate !== undefined);

const MAX_NAMED = 12;

/** Returns an entry of the history of failures as a sentence. With `vmid`, it names no other guest. */
export function failureText(entry: PastFailure, t: Dictionary, vmid?: number): string {
  const { kind, message, node = "", witness = "" } = entry;
  const { log } = t.outage;
  if (kind === "back") return log.back(node);
  if (kind !== "lost" && kind !== "cut-off")
    return (entry.cause && stepText(entry.cause, message, t)) ?? message;
  const loss = kind === "lost" ? log.lost(node) : log.cutOff(witness, node);
  const guests = vmid === undefined ? entry.guests : [vmid];
  const more = guests.length > MAX_NAMED ? [`… (+${guests.length - MAX_NAMED})`] : [];
  const named = [...guests.slice(0, MAX_NAMED).map((id) => guestIn(message, id)), ...more].join(", ");
  return guests.length === 0 ? loss : `${loss} ${log.ran(named, guests.length)}`;
}

/** Returns "VM 100" or "CT 100". The guest may be gone by now, so only the recorded text knows its type. */
const guestIn = (message: string, vmid: number): string =>
  `${new RegExp(`\\b(ct:|CT )${vmid}\\b`).test(message) ? "CT" : "VM"} ${vmid}`;

/** Returns the sentence for one of HA's common steps, or undefined for any other code. */
export function stepText(
  { code, values }: Cause,
  message: string,
  { outage: { log } }: Dictionary,
): string | undefined {
  const guest = guestIn(message, Number(values.vmid));
  const [nodes = "", node = "", from = "", to = ""] = ["nodes", "node", "from", "to"].map((name) =>
    String(values[name] ?? ""),
  );
  const lost = values.lost ? duration(Number(values.lost)) : undefined;
  switch (code) {
    case "fence-begin":
      return log.lost(node);
    case "cluster-rescued":
      return log.rescued(nodes);
    case "fence-ack":
      return log.fenced(node);
    case "recovery-target":
      return log.recovered(guest, from, to);
    case "start-failed-relocate":
      return log.startFailed(guest, node);
    case "start-all-nodes-tried":
      return log.triesAgain(guest);
    case "recovery-policy-failed":
      return log.gaveUp(guest, [...new Set(splitList(nodes))].join(", "));
    case "disk-damaged":
      return log.damaged(guest, node);
    case "disk-failed":
      return log.diskFailed(guest, node);
    case "last-resort":
      return log.lastResort(guest, node);
    case "replica-used":
      return lost ? log.replica(guest, node, lost, from) : log.lossless(guest, node, from);
    case "switched-to-replica":
    case "switched-to-copy": {
      const switched = log.switched(guest, node, code === "switched-to-replica");
      return lost ? `${switched} ${log.lacks(lost, from)}` : switched;
    }
    default:
      return undefined;
  }
}

function causeText(cause: string, t: Dictionary): string {
  const causes: Readonly<Record<string, string>> = t.ha.outlook.causes;
  return Object.hasOwn(causes, cause) ? (causes[cause] ?? cause) : cause;
}

/** Returns the server's sentences about what a guest would lack or lose on another node. */
export const remarksOf = ({ cause, reason, remarks = [] }: GuestFate): string[] =>
  cause === "fit" && reason ? [reason, ...remarks] : remarks;

/** A guest's fate. `isOff` marks a guest that does not run, and so starts nowhere. */
export type Fate = GuestFate & { isOff?: boolean };

/** Returns the fates of a node's running guests, and then those of its stopped guests that HA manages. */
export function fatesOf({ guests, stopped = [] }: NodeOutlook): Fate[] {
  const managed = stopped.filter(({ cause }) => cause !== "unmanaged");
  return [...guests, ...managed.map((fate) => ({ ...fate, isOff: true }))];
}

/** Returns a text that says what would happen to a guest if its node failed. */
export function outcomeText({ target, cause = "", replica, immovable, isOff }: Fate, t: Dictionary): string {
  const reason = [
    causeText(cause, t),
    replica && !replica.complete && t.ha.outlook.loses(duration(replica.behind)),
    immovable && target !== undefined && t.ha.outlook.immovable,
  ]
    .filter(Boolean)
    .join("; ");
  const { staysOff, startsOn, offStays, offMoves } = t.ha.outlook;
  const [stays, moves] = isOff ? [offStays, offMoves] : [staysOff, startsOn];
  const placement = target === undefined ? stays : moves(target);
  return reason ? `${placement}: ${reason}` : placement;
}

/** Returns the translation of an HA state, or the state itself if there is none. */
export function stateLabel(state: string, t: Dictionary): string {
  const labels: Readonly<Record<string, string>> = t.ha.states;
  return Object.hasOwn(labels, state) ? (labels[state] ?? state) : state;
}

/** Returns the VM id in a resource id, such as 100 for `vm:100`. */
export const vmidOf = (sid: string): number => Number(sid.slice(sid.indexOf(":") + 1));

/** Returns a resource's display name, such as "100 web". For an unknown guest, returns the resource id. */
export function nameOf(sid: string, guests: readonly Guest[]): string {
  const wanted = vmidOf(sid);
  const guest = guests.find(({ vmid }) => vmid === wanted);
  return guest ? labelOf(guest) : sid;
}

/** Returns a sentence that describes a rule. */
export function ruleText(rule: HaRule, guests: readonly Guest[], t: Dictionary): string {
  const guestNames = splitList(rule.resources)
    .map((sid) => nameOf(sid, guests))
    .join(", ");
  if (rule.type === "resource-affinity")
    return rule.affinity === "negative" ? t.ha.apart(guestNames) : t.ha.together(guestNames);
  if (rule.affinity === "negative") {
    const avoided = byPriority(rule.nodes).flat().join(` ${t.quorum.or} `);
    return rule.strict ? t.ha.never(guestNames, avoided) : t.ha.avoid(guestNames, avoided);
  }
  const placement = byPriority(rule.nodes)
    .map((names) => names.join(` ${t.quorum.or} `))
    .join(`, ${t.ha.otherwise} `);
  return rule.strict ? t.ha.only(guestNames, placement) : t.ha.preferred(guestNames, placement);
}

/**
 * Groups a list of nodes by priority, the highest first.
 * For example, `n1:2,n2:2,n3` becomes `[[n1, n2], [n3]]`.
 */
export function byPriority(nodes: string | undefined): string[][] {
  const groups = new Map<number, string[]>();
  for (const entry of splitList(nodes)) {
    const [name = "", priority = "0"] = entry.split(":");
    groups.set(Number(priority), [...(groups.get(Number(priority)) ?? []), name]);
  }
  return [...groups].sort(([a], [b]) => b - a).map(([, names]) => names);
}

export const splitList = (list = ""): string[] => list.split(/[\s,;]+/).filter(Boolean);
