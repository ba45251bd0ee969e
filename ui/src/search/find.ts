/** Finds guests, addresses, nodes, storages, settings and actions for the search box. Pure. */

import type { GuestType } from "../api/paths";
import type { May } from "../api/rights";
import { choicesFor, runsAtOnce, type GuestAction } from "../guest/choices";
import { refusalOf } from "../guest/refusal";
import type { Dictionary } from "../i18n/en";
import { nodeRefusal, type NodeAction } from "../node/refusal";
import { wordsOf } from "../shell/listing";
import { guestTabs, maySee, sectionOf, TABS, type Route } from "../shell/route";
import { labelOf, sharedStorages, type Cluster, type Guest, type Node, type Storage } from "../tree/model";

/** What the choice of a result does. */
export type Target =
  | { route: Route }
  | { guest: Guest; action: GuestAction; to?: string }
  | { node: Node; action: NodeAction }
  | { create: GuestType };

export interface Result {
  label: string;
  /** Says where the thing is, or why it was found. */
  detail: string;
  /** The object whose icon stands before the label. */
  subject?: Guest | Node | Storage;
  target: Target;
}

export interface Scope {
  cluster: Cluster;
  may: May;
  mayCreate: boolean;
  /** The IP and MAC addresses of guests, as far as they are known. */
  addresses: ReadonlyMap<number, readonly string[]>;
  t: Dictionary;
}

/** A word names an action or a tab only if it has at least this many letters. */
const SHORTEST_VERB = 3;

/** Returns whether a search may be a part of an IP or MAC address. */
export const looksLikeAddress = (text: string): boolean =>
  /^(\d{1,3}\.\d|[0-9a-f]{2,4}:[0-9a-f:])/i.test(text.trim());

/** Returns the results that match every word of `text`: objects first, then settings, then actions. */
export function find(text: string, scope: Scope, limit: number): Result[] {
  const words = wordsOf(text);
  const results: Result[] = [];
  if (words.length === 0) return results;
  for (const finder of [nodes, guests, storages, settings, migrations, guestTasks, nodeTasks]) {
    for (const result of finder(words, scope)) if (results.push(result) >= limit) return results;
  }
  return results;
}

function has(words: readonly string[], ...texts: (string | undefined)[]): boolean {
  const text = texts.join(" ").toLowerCase();
  return words.every((word) => text.includes(word));
}

function* nodes(words: string[], { cluster, t }: Scope): Iterable<Result> {
  for (const node of cluster.nodes.filter(({ name, address }) => has(words, name, address))) {
    const detail = [t.node, node.address].filter(Boolean).join(", ");
    yield { label: node.name, detail, subject: node, target: { route: { view: "node", node: node.name } } };
  }
}

/** Guests whose id or name begins with the first word come first. A state or a type matches only as a whole word. */
function* guests(words: string[], { cluster, addresses, t }: Scope): Iterable<Result> {
  const [first = ""] = words;
  const rank = ({ vmid, name }: Guest) =>
    Number(![String(vmid), name.toLowerCase()].some((text) => text.startsWith(first)));
  const matching = cluster.guests.filter((guest) => {
    const { tags, pool } = guest.resource;
    const wholeWords = [t.state[guest.state].toLowerCase(), t.guestTypes[guest.type].toLowerCase()];
    const others = words.filter((word) => !wholeWords.includes(word));
    const own = looksLikeAddress(first) ? (addresses.get(guest.vmid) ?? []) : [];
    return has(others, labelOf(guest), guest.node, tags, pool, ...own);
  });
  for (const guest of matching.sort((a, b) => rank(a) - rank(b))) {
    const address = looksLikeAddress(first) && addresses.get(guest.vmid)?.find((own) => has([first], own));
    const detail = [t.guest.onNode(guest.node), address].filter(Boolean).join(", ");
    yield {
      label: labelOf(guest),
      detail,
      subject: guest,
      target: { route: { view: "guest", vmid: guest.vmid } },
    };
  }
}

function* storages(words: string[], { cluster, t }: Scope): Iterable<Result> {
  const local = cluster.nodes.flatMap((node) => node.storages).filter(({ resource }) => !resource.shared);
  for (const storage of [...sharedStorages(cluster), ...local]) {
    const { name, node, resource } = storage;
    if (!has(words, name, resource.shared ? "" : node)) continue;
    const detail = `${t.column.storage} ${resource.shared ? "" : t.guest.onNode(node)}`;
    yield {
      label: name,
      detail,
      subject: storage,
      target: { route: { view: "storage", node, storage: name } },
    };
  }
}

function* settings(words: string[], { may, mayCreate, t }: Scope): Iterable<Result> {
  const keywords: Readonly<Partial<Record<string, string>>> = t.search.keywords;
  for (const tab of TABS.datacenter) {
    const route = { view: "datacenter", tab } as const;
    if (maySee(route, may) && withoutName(words, `${t.tab[tab]} ${keywords[tab] ?? ""}`, 2)?.length === 0)
      yield { label: t.tab[tab], detail: t.section[sectionOf(route)], target: { route } };
  }
  for (const type of mayCreate ? (["qemu", "lxc"] as const) : []) {
    const label = type === "qemu" ? t.wizard.open : t.containers.create;
    const name = `${label} ${t.search.keywords.create} ${type === "lxc" ? "ct lxc docker oci" : ""}`;
    if (withoutName(words, name, 2)?.length === 0) yield { label, detail: "", target: { create: type } };
  }
}

/** Returns the words that don't begin a word of `name`; undefined if no word names it. */
function withoutName(words: readonly string[], name: string, shortest = SHORTEST_VERB): string[] | undefined {
  const parts = wordsOf(name.replace("…", ""));
  const names = (word: string) =>
    parts.some((part) => part === word || (word.length >= shortest && part.startsWith(word)));
  return words.some(names) ? words.filter((word) => !names(word)) : undefined;
}

/** Finds migrations with a target, as in "migrate web to n2". */
function* migrations(words: string[], scope: Scope): Iterable<Result> {
  const { cluster, t } = scope;
  const at = words.indexOf(t.search.to);
  if (at < 0) return;
  const targets = cluster.nodes.filter(
    ({ name, state }) => state === "online" && has(words.slice(at + 1, at + 2), name),
  );
  for (const result of guestTasks([...words.slice(0, at), ...words.slice(at + 2)], scope)) {
    const { target } = result;
    if (!("guest" in target) || target.action !== "migrate") continue;
    for (const { name } of targets.filter((node) => node.name !== target.guest.node))
      yield { ...result, detail: `${result.detail} ${t.search.to} ${name}`, target: { ...target, to: name } };
  }
}

/** Finds the actions and tabs of guests, as in "migrate web". Only what the user can do now is offered. */
function* guestTasks(words: string[], { cluster, may, t }: Scope): Iterable<Result> {
  const rests = new Map<string, string[] | undefined>();
  const matches = (name: string, guest: Guest, needsName = false) => {
    if (!rests.has(name)) rests.set(name, withoutName(words, name));
    const rest = rests.get(name);
    return rest !== undefined && (rest.length > 0 || !needsName) && has(rest, labelOf(guest));
  };
  for (const guest of cluster.guests) {
    const detail = labelOf(guest);
    // An action without a dialog needs its guest's name, so that a hasty Enter starts nothing.
    for (const { action, possible, privilege } of choicesFor(guest, cluster)) {
      if (
        possible &&
        matches(t.guest[action], guest, runsAtOnce(action)) &&
        refusalOf(guest, cluster, may, t)(privilege) === undefined
      )
        yield { label: t.guest[action], detail, subject: guest, target: { guest, action } };
    }
    for (const tab of guestTabs(guest.type).slice(1)) {
      const route = { view: "guest", vmid: guest.vmid, tab } as const;
      if (matches(t.tab[tab], guest) && maySee(route, may))
        yield { label: t.tab[tab], detail, subject: guest, target: { route } };
    }
  }
}

function* nodeTasks(words: string[], { cluster, may, t }: Scope): Iterable<Result> {
  for (const node of cluster.nodes) {
    const matches = (name: string) => {
      const rest = withoutName(words, name);
      return rest !== undefined && has(rest, node.name);
    };
    const common = { detail: `${t.node} ${node.name}`, subject: node };
    for (const action of ["maintenance", "reboot", "shutdown"] as const) {
      const isPossible = action !== "maintenance" || cluster.nodes.length > 1;
      if (
        isPossible &&
        matches(t.power.names[action]) &&
        nodeRefusal(node, action, cluster, may, t) === undefined
      )
        yield { ...common, label: t.power.names[action], target: { node, action } };
    }
    for (const tab of TABS.node.slice(1)) {
      const route = { view: "node", node: node.name, tab } as const;
      if (matches(t.tab[tab]) && maySee(route, may))
        yield { ...common, label: t.tab[tab], target: { route } };
    }
  }
}
