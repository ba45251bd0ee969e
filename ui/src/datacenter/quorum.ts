/** Explains the quorum: how many votes are present and needed, which nodes may fail, and which must return to restore it. */

import type { ClusterStatusRow, ConfiguredNode, LossChoice, QuorumAnswer } from "../api/types";
import type { Dictionary } from "../i18n/en";
import type { CautionFacts } from "../i18n/enCluster";

export interface Voter {
  name: string;
  votes: number;
  online: boolean;
}

export interface Quorum {
  /** False on a node without a cluster. */
  clustered: boolean;
  quorate: boolean;
  voters: Voter[];
  present: number;
  expected: number;
  needed: number;
  /** The answer of GET /kvorum/quorum; undefined if the server has no such method. */
  answer: QuorumAnswer | undefined;
}

/** Builds the quorum from the nodes' status and configured votes. The server's own count takes precedence if it is known. */
export function readQuorum(
  status: ClusterStatusRow[],
  configured: ConfiguredNode[],
  answer: QuorumAnswer | null,
): Quorum {
  const header = status.find((row) => row.type === "cluster");
  const votes = new Map(configured.map((node) => [node.name ?? node.node, Number(node.quorum_votes ?? 1)]));
  const voters = status
    .filter((row) => row.type === "node")
    .map((row) => ({ name: row.name, votes: votes.get(row.name) ?? 1, online: Boolean(row.online) }));
  const expected = answer?.total ?? sum(voters);
  const absent = absentDevice(voters, expected, answer);
  if (absent) voters.push(absent);
  const present = answer?.present ?? sum(voters.filter((voter) => voter.online));
  return {
    clustered: header !== undefined,
    quorate: header ? Boolean(header.quorate) : true,
    voters,
    present,
    expected,
    needed: answer?.needed ?? Math.floor(expected / 2) + 1,
    answer: answer ?? undefined,
  };
}

/** Returns the QDevice as an offline voter if its vote is missing. It is not a node, so the list of nodes lacks it. */
function absentDevice(nodes: Voter[], expected: number, answer: QuorumAnswer | null): Voter | undefined {
  const name = answer?.missing?.find((missing) => nodes.every((node) => node.name !== missing));
  const votes = expected - sum(nodes);
  return name === undefined || votes <= 0 ? undefined : { name, votes, online: false };
}

/** Returns how many online nodes can fail together without ending quorum, in the worst case. */
export function mayFailAtOnce(quorum: Quorum): number {
  const heaviest = online(quorum)
    .map((voter) => voter.votes)
    .sort((a, b) => b - a);
  let left = quorum.present;
  for (const [count, votes] of heaviest.entries()) {
    left -= votes;
    if (left < quorum.needed) return count;
  }
  return heaviest.length;
}

export type Standing = "fine" | "some" | "none" | "lost";

/**
 * Returns how safe the quorum is. `fine` means that any one node may fail, `some` that only certain nodes may, and `none` that no
 * node may. `lost` means that there is no quorum. A single node counts as `fine`.
 */
export function standing(quorum: Quorum): Standing {
  if (!quorum.quorate) return "lost";
  if (!quorum.clustered || quorum.voters.length < 2 || mayFailAtOnce(quorum) > 0) return "fine";
  return spare(quorum).length > 0 ? "some" : "none";
}

/** Returns each online node whose failure alone would not end quorum. */
function spare(quorum: Quorum): Voter[] {
  return online(quorum).filter((voter) => quorum.present - voter.votes >= quorum.needed);
}

/**
 * Returns the options for restoring quorum. Each option is a list of offline voters that must come back.
 *
 * Every voter that is enough alone is an option. If there is no such voter, the smallest group with enough votes is the only
 * option. The result is empty if all offline voters together are too few.
 */
export function bringBack(quorum: Quorum): Voter[][] {
  const missing = quorum.needed - quorum.present;
  const off = quorum.voters.filter((voter) => !voter.online && voter.votes > 0);
  const alone = off.filter((voter) => voter.votes >= missing);
  if (alone.length > 0) return alone.map((voter) => [voter]);
  const together: Voter[] = [];
  let gathered = 0;
  for (const voter of [...off].sort((a, b) => b.votes - a.votes)) {
    together.push(voter);
    gathered += voter.votes;
    if (gathered >= missing) return [together];
  }
  return [];
}

/** Returns the explanation in sentences, the most important one first. */
export function explain(quorum: Quorum, t: Dictionary): string[] {
  if (!quorum.clustered) return [t.quorum.standalone];
  const counted = t.quorum.votes(quorum.present, quorum.expected, quorum.needed);
  if (!quorum.quorate && quorum.present >= quorum.needed) return [counted, t.quorum.held(quorum.answer?.reason ?? "?")];
  if (!quorum.quorate) return [counted, howToBringBack(quorum, t)];
  const off = quorum.voters.filter((voter) => !voter.online).map((voter) => voter.name);
  return [
    whatMayFail(quorum, t),
    ...(off.length > 0 ? [t.quorum.offline(off.join(", "))] : []),
    ...cautions(quorum, t),
  ];
}

/** Returns the warnings about the cluster's votes. A warning without a translation keeps the server's English text. */
export function cautions(quorum: Quorum, t: Dictionary): string[] {
  const told = quorum.answer?.cautions;
  if (!told) return isEvenPair(quorum) ? [t.quorum.twoNodes] : [];
  const words = t.caution as Readonly<Record<string, ((facts: CautionFacts) => string) | undefined>>;
  return told.map(({ kind, sentence, node = "" }) => {
    const votes = quorum.voters.find(({ name }) => name === node)?.votes ?? 0;
    const say = Object.hasOwn(words, kind) ? words[kind] : undefined;
    return say ? say({ node, votes, total: quorum.expected, needed: quorum.needed }) : sentence;
  });
}

const MOST_LOSSES = 8;

/** Describes the sets of voters that end quorum by failing together. Returns undefined if no set has more than one voter. */
export function losses(quorum: Quorum, t: Dictionary): string | undefined {
  const sets = quorum.answer?.losses ?? [];
  if (!quorum.quorate || !sets.some((set) => sizeOf(set) > 1)) return undefined;
  const said = sets.slice(0, MOST_LOSSES).map((set) => set.map((choice) => choiceText(choice, t)).join(` ${t.quorum.both} `));
  return t.quorum.losses(said.join("; ") + (sets.length > MOST_LOSSES ? "; …" : ""));
}

function choiceText({ count, of }: LossChoice, t: Dictionary): string {
  if (count === of.length) return of.join(` ${t.quorum.both} `);
  return count === 1 ? of.join(` ${t.quorum.or} `) : t.quorum.anyOf(count, of.join(", "));
}

const sizeOf = (set: LossChoice[]): number => set.reduce((total, { count }) => total + count, 0);

/** Describes the refused edits of corosync.conf. */
export function refusedEdits(quorum: Quorum, t: Dictionary): string[] {
  return Object.entries(quorum.answer?.refused ?? {}).map(([node, why]) => t.quorum.refusedEdit(node, why));
}

/** Describes what would restore quorum. */
export function howToBringBack(quorum: Quorum, t: Dictionary): string {
  const ways = bringBack(quorum).map((way) => way.map((voter) => voter.name).join(" + "));
  if (ways.length === 0) return t.quorum.impossible;
  return t.quorum.bringsBack(quorum.needed - quorum.present, ways.join(` ${t.quorum.or} `));
}

function whatMayFail(quorum: Quorum, t: Dictionary): string {
  const members = online(quorum);
  const count = mayFailAtOnce(quorum);
  if (quorum.voters.length === 1) return t.quorum.onlyNode;
  if (count > 0) return t.quorum.anyMayFail(count);
  const may = spare(quorum);
  if (may.length === 0) return t.quorum.noneMayFail;
  const mayNot = members.filter((voter) => !may.includes(voter));
  const either = ` ${t.quorum.or} `;
  return t.quorum.someMayFail(names(may).join(either), names(mayNot).join(either));
}

function isEvenPair(quorum: Quorum): boolean {
  return quorum.voters.length === 2 && quorum.expected === 2;
}

const online = (quorum: Quorum): Voter[] => quorum.voters.filter((voter) => voter.online);
const names = (voters: Voter[]): string[] => voters.map((voter) => voter.name);
const sum = (voters: Voter[]): number => voters.reduce((total, voter) => total + voter.votes, 0);
