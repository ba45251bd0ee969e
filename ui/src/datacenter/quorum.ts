/**
 * Explains the quorum: how many votes are present and needed, which nodes may fail, and which must return to
 * restore it.
 */

import type { ClusterStatusRow, ConfiguredNode, LossChoice, QuorumAnswer } from "../api/types";
import type { Dictionary } from "../i18n/en";
import type { CautionFacts } from "../i18n/enCluster";
import { absenceText } from "../node/absence";
import { plannedStateOf, type Cluster } from "../tree/model";

export interface Voter {
  name: string;
  votes: number;
  online: boolean;
}

export interface Quorum {
  /** False on a node without a cluster. */
  clustered: boolean;
  quorate: boolean;
  /** The joining and rebooting nodes, if the cluster lacks quorum only for lack of them. */
  awaited: string[];
  voters: Voter[];
  present: number;
  expected: number;
  needed: number;
  /** The answer of GET /kvorum/quorum; undefined if the server has no such method. */
  answer: QuorumAnswer | undefined;
}

/**
 * Builds the quorum from the nodes' status and configured votes.
 * The server's own count takes precedence if it is known.
 */
export function readQuorum(
  status: ClusterStatusRow[],
  configured: ConfiguredNode[],
  answer: QuorumAnswer | null,
): Quorum {
  const clusterRow = status.find((row) => row.type === "cluster");
  const votes = new Map(configured.map((node) => [node.name ?? node.node, node.quorum_votes ?? 1]));
  const voters = status
    .filter((row) => row.type === "node")
    .map((row) => ({ name: row.name, votes: votes.get(row.name) ?? 1, online: Boolean(row.online) }));
  const expected = answer?.total ?? sumVotes(voters);
  const device = absentDevice(voters, expected, answer);
  if (device) voters.push(device);
  const present = answer?.present ?? sumVotes(voters.filter((voter) => voter.online));
  return {
    clustered: clusterRow !== undefined,
    quorate: clusterRow ? Boolean(clusterRow.quorate) : true,
    awaited: clusterRow?.["kvorum-awaits"] ?? [],
    voters,
    present,
    expected,
    needed: answer?.needed ?? Math.floor(expected / 2) + 1,
    answer: answer ?? undefined,
  };
}

/**
 * Returns the QDevice as an offline voter if its vote is missing.
 * It is not a node, so the list of nodes lacks it.
 */
function absentDevice(nodes: Voter[], expected: number, answer: QuorumAnswer | null): Voter | undefined {
  const name = answer?.missing?.find((missing) => nodes.every((node) => node.name !== missing));
  const votes = expected - sumVotes(nodes);
  return name === undefined || votes <= 0 ? undefined : { name, votes, online: false };
}

/** Returns how many online nodes can fail together without ending quorum, in the worst case. */
export function toleratedFailures(quorum: Quorum): number {
  const sortedVotes = onlineVoters(quorum)
    .map((voter) => voter.votes)
    .sort((a, b) => b - a);
  let remaining = quorum.present;
  for (const [count, votes] of sortedVotes.entries()) {
    remaining -= votes;
    if (remaining < quorum.needed) return count;
  }
  return sortedVotes.length;
}

/**
 * Returns whether there are enough votes, and the cluster only has to count them.
 * An answer without a reason is still from before the change.
 */
export function isCounting({ quorate, present, needed, answer }: Quorum): boolean {
  if (quorate || answer === undefined || present < needed) return false;
  return Boolean(answer.awaits_vote) || !answer.reason;
}

export type QuorumHealth = "fine" | "some" | "none" | "lost";

/**
 * Returns how safe the quorum is. `fine` means that any one node may fail, `some` that only certain nodes
 * may, and `none` that no node may. `lost` means that there is no quorum. A single node counts as `fine`.
 */
export function quorumHealth(quorum: Quorum): QuorumHealth {
  if (!quorum.quorate) return "lost";
  if (!quorum.clustered || quorum.voters.length < 2 || toleratedFailures(quorum) > 0) return "fine";
  return dispensableVoters(quorum).length > 0 ? "some" : "none";
}

/** Returns each online node whose failure alone would not end quorum. */
function dispensableVoters(quorum: Quorum): Voter[] {
  return onlineVoters(quorum).filter((voter) => quorum.present - voter.votes >= quorum.needed);
}

/**
 * Returns the options for restoring quorum. Each option is a list of offline voters that must come back.
 *
 * Every voter that is enough alone is an option. If there is no such voter, the smallest group with enough
 * votes is the only option. The result is empty if all offline voters together are too few.
 */
export function recoveryOptions(quorum: Quorum): Voter[][] {
  const missing = quorum.needed - quorum.present;
  const offline = quorum.voters.filter((voter) => !voter.online && voter.votes > 0);
  const sufficient = offline.filter((voter) => voter.votes >= missing);
  if (sufficient.length > 0) return sufficient.map((voter) => [voter]);
  const group: Voter[] = [];
  let groupVotes = 0;
  for (const voter of [...offline].sort((a, b) => b.votes - a.votes)) {
    group.push(voter);
    groupVotes += voter.votes;
    if (groupVotes >= missing) return [group];
  }
  return [];
}

/** Returns the names of the voters that are missing against the plan. */
export const lostVoters = ({ voters }: Quorum, cluster: Pick<Cluster, "nodes">): string[] =>
  names(voters.filter(({ name, online }) => !online && plannedStateOf(cluster, name) === undefined));

/** Returns the explanation in sentences, the most important one first. */
export function explainQuorum(
  quorum: Quorum,
  t: Dictionary,
  cluster: Pick<Cluster, "nodes"> = { nodes: [] },
): string[] {
  if (!quorum.clustered) return [t.quorum.standalone];
  const votesText = t.quorum.votes(quorum.present, quorum.expected, quorum.needed);
  if (!quorum.quorate && quorum.present >= quorum.needed)
    return quorum.answer?.reason ? [votesText, t.quorum.held(quorum.answer.reason)] : [];
  if (!quorum.quorate) return [votesText, recoveryText(quorum, t)];
  const offline = lostVoters(quorum, cluster);
  const planned = quorum.voters.filter(({ name, online }) => !online && !offline.includes(name));
  return [
    toleranceText(quorum, t),
    ...(offline.length > 0 ? [t.quorum.offline(offline.join(", "))] : []),
    ...planned.map(({ name }) => absenceText(cluster, name, t)),
    ...cautions(quorum, t),
  ];
}

/** Returns whether a second link is advisable. That is no warning, so only the table of links says it. */
export const hasOneLink = ({ answer }: Quorum): boolean =>
  answer?.cautions?.some(({ kind }) => kind === "one-link") ?? false;

/**
 * Returns the warnings about the cluster's votes.
 * A warning without a translation keeps the server's English text.
 */
export function cautions(quorum: Quorum, t: Dictionary): string[] {
  const warnings = quorum.answer?.cautions?.filter(({ kind }) => kind !== "one-link");
  if (!warnings) return isEvenPair(quorum) ? [t.quorum.twoNodes] : [];
  const translations = t.caution as Readonly<Record<string, ((facts: CautionFacts) => string) | undefined>>;
  return warnings.map(({ kind, sentence, node = "" }) => {
    const votes = quorum.voters.find(({ name }) => name === node)?.votes ?? 0;
    const translate = Object.hasOwn(translations, kind) ? translations[kind] : undefined;
    return translate ? translate({ node, votes, total: quorum.expected, needed: quorum.needed }) : sentence;
  });
}

const MAX_LOSS_SETS = 8;

/**
 * Describes the sets of voters that end quorum by failing together.
 * Returns undefined if no set has more than one voter.
 */
export function lossesText(quorum: Quorum, t: Dictionary): string | undefined {
  const sets = quorum.answer?.losses ?? [];
  if (!quorum.quorate || !sets.some((set) => sizeOf(set) > 1)) return undefined;
  const texts = sets
    .slice(0, MAX_LOSS_SETS)
    .map((set) => set.map((choice) => choiceText(choice, t)).join(` ${t.quorum.both} `));
  return t.quorum.losses(texts.join("; ") + (sets.length > MAX_LOSS_SETS ? "; …" : ""));
}

function choiceText({ count, of }: LossChoice, t: Dictionary): string {
  if (count === of.length) return of.join(` ${t.quorum.both} `);
  return count === 1 ? of.join(` ${t.quorum.or} `) : t.quorum.anyOf(count, of.join(", "));
}

const sizeOf = (set: LossChoice[]): number => set.reduce((total, { count }) => total + count, 0);

/** Describes the refused edits of corosync.conf. */
export function refusedEdits(quorum: Quorum, t: Dictionary): string[] {
  return Object.entries(quorum.answer?.refused ?? {}).map(([node, reason]) =>
    t.quorum.refusedEdit(node, reason),
  );
}

/** Describes what would restore quorum. */
export function recoveryText(quorum: Quorum, t: Dictionary): string {
  const options = recoveryOptions(quorum).map((option) => option.map((voter) => voter.name).join(" + "));
  if (options.length === 0) return t.quorum.impossible;
  return t.quorum.bringsBack(quorum.needed - quorum.present, options.join(` ${t.quorum.or} `));
}

function toleranceText(quorum: Quorum, t: Dictionary): string {
  const members = onlineVoters(quorum);
  const count = toleratedFailures(quorum);
  if (quorum.voters.length === 1) return t.quorum.onlyNode;
  if (count > 0) return t.quorum.anyMayFail(count);
  const dispensable = dispensableVoters(quorum);
  if (dispensable.length === 0) return t.quorum.noneMayFail;
  const essential = members.filter((voter) => !dispensable.includes(voter));
  const separator = ` ${t.quorum.or} `;
  return t.quorum.someMayFail(names(dispensable).join(separator), names(essential).join(separator));
}

function isEvenPair(quorum: Quorum): boolean {
  return quorum.voters.length === 2 && quorum.expected === 2;
}

const onlineVoters = (quorum: Quorum): Voter[] => quorum.voters.filter((voter) => voter.online);
const names = (voters: Voter[]): string[] => voters.map((voter) => voter.name);
const sumVotes = (voters: Voter[]): number => voters.reduce((total, voter) => total + voter.votes, 0);
