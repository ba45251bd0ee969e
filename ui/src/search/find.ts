/** Finds guests, addresses, nodes, storages, settings and actions for the search box. Pure. */

import type { GuestType } from "../api/paths";
import type { May } from "../api/rights";
import { distinctStorages } from "../datacenter/totals";
import { choicesFor, runsAtOnce, type GuestAction } from "../guest/choices";
import { refusalOf } from "../guest/refusal";
import type { Dictionary } from "../i18n/en";
import { nodeRefusal, type NodeAction } from "../node/refusal";
import { wordsOf } from "../shell/listing";
import { guestTabs, maySee, sectionOf, TABS, type Route } from "../shell/route";
import type { HiddenTabs } from "../shell/singleNode";
import {
  labelOf,
  sharedStorages,
  shownState,
  type Cluster,
  type Guest,
  type Node,
  type Storage,
} from "../tree/model";

/** What the choice of a result does. */
export type Target =
  | { route: Route }
  | { guest: Guest; action: GuestAction; to?: string }
  | { node: Node; action: NodeAction }
  | { create: GuestType }
  | { account: true }
  /** A page of the manual, such as `esxi`. */
  | { manual: string };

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
  creatable: readonly GuestType[];
  /** The IP and MAC addresses of guests, as far as they are known. */
  addresses: ReadonlyMap<number, readonly string[]>;
  hiddenTabs: HiddenTabs;
  hasRoot: boolean;
  t: Dictionary;
}

/** A word names an action or a tab only if it has at least this many letters. */
const SHORTEST_VERB = 3;
/** A large cluster has the same storage on each node. A few are enough, so that other results have room. */
const MAX_SAME = 4;

/** Returns whether a search may be a part of an IP or MAC address. */
export const looksLikeAddress = (text: string): boolean =>
  /^(\d{1,3}\.\d|[0-9a-f]{2,4}:[0-9a-f:])/i.test(text.trim());

/** Returns the results that match every word of `text`: objects first, then settings, actions and the manual. */
export function find(text: string, scope: Scope, limit: number): Result[] {
  const words = wordsOf(text);
  const results: Result[] = [];
  if (words.length === 0) return results;
  for (const finder of [
    nodes,
    guests,
    storages,
    images,
    settings,
    migrations,
    guestTasks,
    nodeTasks,
    manual,
  ]) {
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
    const wholeWords = [t.state[shownState(guest)].toLowerCase(), t.guestTypes[guest.type].toLowerCase()];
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

/** Returns whether each word begins one of the keywords. */
const isNamedBy = (words: readonly string[], keywords: string): boolean =>
  withoutName(words, keywords, 2)?.length === 0;

/** Finds the storages that take ISO images, and those that offer VMs for an import. */
function* images(words: string[], { cluster, t }: Scope): Iterable<Result> {
  for (const content of ["iso", "import"] as const) {
    const { label, keywords } = t.search.contents[content];
    if (!isNamedBy(words, `${label} ${keywords}`)) continue;
    const holders = distinctStorages(cluster).filter(({ resource }) =>
      resource.content?.split(",").includes(content),
    );
    for (const storage of holders.slice(0, MAX_SAME)) {
      const { name, node, resource } = storage;
      const detail = resource.shared ? name : `${name} ${t.guest.onNode(node)}`;
      yield { label, detail, subject: storage, target: { route: { view: "storage", node, storage: name } } };
    }
  }
}

function* manual(words: string[], { t }: Scope): Iterable<Result> {
  for (const [page, { label, keywords }] of Object.entries(t.search.manual))
    if (isNamedBy(words, `${label} ${keywords}`))
      yield { label, detail: t.search.inManual, target: { manual: page } };
}

function* settings(words: string[], { may, creatable, hiddenTabs, t }: Scope): Iterable<Result> {
  const keywords: Readonly<Partial<Record<string, string>>> = t.search.keywords;
  for (const tab of TABS.datacenter) {
    const route = { view: "datacenter", tab } as const;
    if (
      maySee(route, may) &&
      !hiddenTabs.has(tab) &&
      isNamedBy(words, `${t.tab[tab]} ${keywords[tab] ?? ""}`)
    )
      yield { label: t.tab[tab], detail: t.section[sectionOf(route)], target: { route } };
  }
  for (const type of creatable) {
    const label = type === "qemu" ? t.wizard.open : t.containers.create;
    const name = `${label} ${t.search.keywords.create} ${type === "lxc" ? "ct lxc docker oci" : "windows"}`;
    if (isNamedBy(words, name)) yield { label, detail: "", target: { create: type } };
  }
  if (isNamedBy(words, `${t.account.title} ${t.account.factors} ${t.search.keywords.account}`))
    yield { label: t.account.factors, detail: t.account.title, target: { account: true } };
}

/** Returns the words that don't begin a word of `name`; undefined if no word names it. */
function withoutName(words: readonly string[], name: string, shortest = SHORTEST_VERB): string[] | undefined {
  const parts = wordsOf(name.replace("…", "")).flatMap((part) => [part, ...part.split("-").slice(1)]);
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
function* guestTasks(words: string[], { cluster, may, hiddenTabs, t }: Scope): Iterable<Result> {
  const keywords: Readonly<Partial<Record<string, string>>> = t.search.guestKeywords;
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
    for (const tab of guestTabs(guest.type).slice(guest.type === "lxc" ? 0 : 1)) {
      const route = { view: "guest", vmid: guest.vmid, tab } as const;
      // Words such as "disk" also name other things, so they need a guest's name.
      const name = `${t.tab[tab]} ${keywords[tab] ?? ""}`;
      const isFound =
        matches(name, guest, tab !== "timeline") || (tab !== "summary" && matches(t.tab[tab], guest));
      if (isFound && !hiddenTabs.has(tab) && maySee(route, may))
        yield { label: t.tab[tab], detail, subject: guest, target: { route } };
    }
  }
}

function* nodeTasks(words: string[], { cluster, may, hiddenTabs, hasRoot, t }: Scope): Iterable<Result> {
  const keywords: Readonly<Partial<Record<string, string>>> = t.search.nodeKeywords;
  for (const node of cluster.nodes) {
    const matches = (name: string) => {
      const rest = withoutName(words, name);
      return rest !== undefined && has(rest, node.name);
    };
    const common = { detail: `${t.node} ${node.name}`, subject: node };
    for (const action of ["maintenance", "reboot", "shutdown"] as const) {
      const isPossible = action === "maintenance" ? cluster.nodes.length > 1 : hasRoot;
      if (
        isPossible &&
        matches(t.power.names[action]) &&
        nodeRefusal(node, action, cluster, may, t) === undefined
      )
        yield { ...common, label: t.power.names[action], target: { node, action } };
    }
    for (const tab of TABS.node.slice(1)) {
      const route = { view: "node", node: node.name, tab } as const;
      if (matches(`${t.tab[tab]} ${keywords[tab] ?? ""}`) && !hiddenTabs.has(tab) && maySee(route, may))
        yield { ...common, label: t.tab[tab], target: { route } };
    }
  }
}
