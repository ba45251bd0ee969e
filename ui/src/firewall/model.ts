/** Judges whether packets are filtered, and describes rules and their origins in words. Pure. */

import type { GuestStatus, Hit, Level, NodeStatus, Origin, Rule } from "../api/firewall";
import type { FirewallText } from "../i18n/firewall";

/** What the page knows of a node's firewall. `silent` covers every failed request. */
export type NodeState = NodeStatus["state"] | "offline" | "silent";

export interface NodeReport {
  node: string;
  state: NodeState;
  /** Whether the node's own switch is on. */
  isEnabled: boolean;
  status?: NodeStatus | undefined;
}

export interface Judgement {
  result: "filtered" | "partly" | "open" | "unknown";
  /** The reasons, and what else is amiss. */
  sentences: string[];
}

type Switch = GuestStatus["cluster"];

const clusterSentence = (cluster: Switch, f: FirewallText) =>
  cluster === "on" ? [] : [f.status.cluster[cluster]];
const refusals = (status: NodeStatus | GuestStatus, f: FirewallText) =>
  (status["refused-guests"] ?? []).map(({ vmid, cause, blocked }) =>
    f.status[blocked ? "blocked" : "kept"](vmid, cause),
  );
const isUnknown = (state: NodeState) => state === "offline" || state === "silent";

/** Judges the own traffic of some nodes. `cluster` is the datacenter's switch. */
export function judgeNodes(reports: readonly NodeReport[], cluster: Switch, f: FirewallText): Judgement {
  // With the firewall off, a node that does not answer is no news.
  const relevant = reports.filter(
    ({ state, status }) =>
      cluster === "on" || (state === "running" && !status?.["guests-only"]) || state === "failed",
  );
  if (relevant.length === 0)
    return {
      result: cluster === "on" ? "unknown" : "open",
      sentences: cluster === "off" ? [f.status.nodesOff] : clusterSentence(cluster, f),
    };
  const kindOf = ({ state, isEnabled }: NodeReport) =>
    state === "running" && !isEnabled ? "disabled" : state;
  const kinds = [...new Set(relevant.map(kindOf))];
  const sentences = kinds.map((kind) =>
    f.status.nodes[kind](
      relevant
        .filter((report) => kindOf(report) === kind)
        .map(({ node }) => node)
        .join(", "),
    ),
  );
  const statuses = relevant.flatMap(({ status }) => status ?? []);
  const unfiltered = statuses.flatMap((status) => status["unfiltered-guests"]);
  sentences.push(
    ...new Set(statuses.flatMap(({ error }) => error ?? [])),
    ...[...new Set(statuses.flatMap((status) => status["outdated-files"]))].map(f.status.outdated),
    ...statuses.flatMap((status) => refusals(status, f)),
    ...(unfiltered.length > 0 ? [f.status.unfiltered(unfiltered.join(", "))] : []),
  );
  if (kinds.includes("running")) return { result: kinds.length === 1 ? "filtered" : "partly", sentences };
  const isUnsure = relevant.some(({ state }) => isUnknown(state) || state === "failed");
  return { result: isUnsure ? "unknown" : "open", sentences };
}

/** Returns whether the switches of the datacenter, of the guest and of one of its cards are on. */
export const isSwitchedOn = ({ cluster, enabled, cards }: GuestStatus): boolean =>
  cluster === "on" && Boolean(enabled) && cards.some(({ filter }) => filter !== "off");

/** Judges a guest on `node`. If the guest asks for a filter, the sentences say what keeps it from working. */
export function judgeGuest(status: GuestStatus, node: string, f: FirewallText): Judgement {
  const { state, cluster, enabled, cards } = status;
  const keys = (filter: string) =>
    cards
      .filter((card) => card.filter === filter)
      .map(({ key }) => key)
      .join(", ");
  const about = (filter: keyof FirewallText["status"]["cards"]) =>
    keys(filter) ? [f.status.cards[filter](keys(filter))] : [];
  const refused = refusals(status, f);
  if (!enabled && state !== "failed" && refused.length + status["outdated-files"].length === 0)
    return { result: "open", sentences: [f.status.guestOff] };
  const isInForce = isSwitchedOn(status) && keys("on") !== "" && state === "running" && refused.length === 0;
  const sentences = [
    ...refused,
    ...(isInForce ? about("on") : []),
    ...clusterSentence(cluster, f),
    ...(enabled ? [] : [f.status.guestOff]),
    ...(cards.length === 0 ? [f.status.noCards] : []),
    ...about("off"),
    ...about("no-bridge"),
    ...about("no-kernel"),
    ...(cluster === "on" && state !== "running" ? [f.status.nodes[state](node)] : []),
    ...status["outdated-files"].map(f.status.outdated),
  ];
  if (isInForce)
    return { result: cards.every(({ filter }) => filter === "on") ? "filtered" : "partly", sentences };
  return { result: state === "failed" || refused.length > 0 ? "unknown" : "open", sentences };
}

/** Returns whether a step comes from the line `pos` of a file's rules. */
export const isFrom = (by: Origin | undefined, level: Level, pos: number): boolean =>
  by?.file === level && by.pos === pos;

/** Returns the packets that some steps have decided, or undefined if no kernel counts these steps. */
export function packetsOf(
  hits: readonly Hit[] | undefined,
  counts: (hit: Hit) => boolean,
): number | undefined {
  const rows = hits?.filter(counts) ?? [];
  return rows.length === 0 ? undefined : rows.reduce((sum, { packets }) => sum + packets, 0);
}

/** Returns what a rule says about protocols and ports, such as "SSH" or "tcp 80,443". */
export function serviceOf(rule: Rule, f: FirewallText): string {
  const { macro, proto, dport, sport, "icmp-type": icmp } = rule;
  return [macro, proto, dport, icmp, sport && f.fromPort(sport)].filter(Boolean).join(" ");
}

/** Returns the rule or the built-in step that has decided, in words. */
export function originText({ why, file, pos, group, "group-pos": inner }: Origin, f: FirewallText): string {
  if (file === undefined || pos === undefined) return f.why[why];
  const line = f.lineOf[file](pos);
  const rule = group === undefined || inner === undefined ? line : f.inGroup(line, group, inner);
  return why === "rule" ? rule : `${rule}: ${f.why[why]}`;
}

/** Returns `moveto` for a rule that should end at `to`. The API puts it above the rule that is there now. */
export const moveTarget = (from: number, to: number): number => (to > from ? to + 1 : to);

export function endpoint(address: string | undefined, port: number | undefined): string {
  if (address === undefined || port === undefined) return address ?? "";
  return address.includes(":") ? `[${address}]:${port}` : `${address}:${port}`;
}
