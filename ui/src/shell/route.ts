/**
 * Converts between views and URL fragments.
 * A guest's URL does not name its node, so it stays valid after a migration.
 */

import { useSyncExternalStore } from "react";
import type { GuestType } from "../api/paths";
import type { May } from "../api/rights";

/** The sections of the navigation, each with its tabs of the datacenter. A tab belongs to one section. */
const SECTIONS = {
  overview: ["summary"],
  guests: ["guests"],
  nodes: ["nodes", "updates", "selftest"],
  storage: ["storage"],
  networks: ["networks"],
  protection: ["coverage", "snapshots", "backups", "replication", "ha"],
  activity: ["tasks", "changes", "log", "journal"],
  access: ["users", "permissions", "tokens", "realms", "pools"],
  settings: ["cluster", "firewall", "notifications", "metrics", "mappings", "certificates", "options"],
} as const;

export type Section = keyof typeof SECTIONS;
export const SECTION_NAMES = Object.keys(SECTIONS) as Section[];

/**
 * The tabs of each view, with the default tab first.
 * A new tab also needs a label under `tab` in the dictionaries, and a component in its view.
 */
export const TABS = {
  datacenter: Object.values(SECTIONS).flat(),
  node: ["summary", "disks", "network", "firewall", "devices", "updates", "shell", "tasks", "journal"],
  guest: [
    "summary",
    "console",
    "output",
    "hardware",
    "resources",
    "network",
    "cloudinit",
    "options",
    "timeline",
    "replication",
    "firewall",
    "tasks",
  ],
} as const;

export type Tab<View extends keyof typeof TABS = keyof typeof TABS> = (typeof TABS)[View][number];

/** Returns the tab that a type of guest has in place of `tab`. Links don't know their guest's type. */
export function tabFor(type: GuestType, tab: Tab<"guest">): Tab<"guest"> {
  if (type === "qemu" && tab === "output") return "summary";
  if (type === "qemu") return tab === "resources" || tab === "network" ? "hardware" : tab;
  return tab === "hardware" ? "resources" : tab === "cloudinit" ? "summary" : tab;
}

export const guestTabs = (type: GuestType): Tab<"guest">[] =>
  TABS.guest.filter((tab) => tabFor(type, tab) === tab);

type Need = readonly [path: string, ...privileges: string[]];

/** What a tab of the datacenter needs to show anything: one of the privileges, on one of the paths. */
const DATACENTER_NEEDS: Partial<Record<Tab<"datacenter">, readonly Need[]>> = {
  cluster: [["/", "Sys.Audit"]],
  nodes: [["/nodes/*", "Sys.Audit"]],
  updates: [["/", "Sys.Audit"]],
  selftest: [["/", "Sys.Audit"]],
  networks: [["/sdn/*", "SDN.Audit", "SDN.Use", "SDN.Allocate"]],
  coverage: [["/", "Sys.Audit"]],
  snapshots: [["/", "Sys.Audit"]],
  backups: [["/", "Sys.Audit"]],
  ha: [["/", "Sys.Audit"]],
  firewall: [["/", "Sys.Audit"]],
  notifications: [["/", "Mapping.Audit"]],
  metrics: [["/", "Sys.Audit"]],
  mappings: [["/mapping/*", "Mapping.Audit", "Mapping.Modify"]],
  pools: [["/", "Pool.Audit"]],
  realms: [["/access/realm", "Realm.Allocate", "Sys.Audit"]],
  users: [["/access/groups/*", "User.Modify", "Group.Allocate", "Sys.Audit"]],
  permissions: [
    ["/access", "Sys.Audit", "Sys.Modify"],
    ["/*", "Permissions.Modify"],
  ],
  options: [["/", "Sys.Audit"]],
  certificates: [["/nodes/*", "Sys.Audit", "Sys.Modify"]],
  journal: [["/nodes/*", "Sys.Syslog"]],
};

/** The privilege that a tab needs on its node. */
const NODE_NEEDS: Partial<Record<Tab<"node">, string>> = {
  disks: "Sys.Audit",
  network: "Sys.Audit",
  firewall: "Sys.Audit",
  devices: "Sys.Audit",
  updates: "Sys.Audit",
  shell: "Sys.Console",
  journal: "Sys.Syslog",
};

export interface DatacenterRoute {
  view: "datacenter";
  tab?: Tab<"datacenter">;
}

export type TabRoute = Exclude<Route, { view: "storage" }>;

export type Route =
  | DatacenterRoute
  | { view: "node"; node: string; tab?: Tab<"node"> }
  | { view: "storage"; node: string; storage: string }
  | { view: "guest"; vmid: number; tab?: Tab<"guest"> };

const tabsOf = (section: Section): readonly Tab<"datacenter">[] => SECTIONS[section];

export const sectionOf = ({ tab = "summary" }: DatacenterRoute): Section =>
  SECTION_NAMES.find((section) => tabsOf(section).includes(tab)) ?? "overview";

export const tabsIn = (section: Section): DatacenterRoute[] =>
  tabsOf(section).map((tab) => ({ view: "datacenter", tab }));

/** Returns the tabs of a node, of a guest, or of the section that `route` is in. */
export function tabsBeside(route: TabRoute, type: GuestType = "qemu"): TabRoute[] {
  if (route.view === "node") return TABS.node.map((tab) => ({ ...route, tab }));
  if (route.view === "guest") return guestTabs(type).map((tab) => ({ ...route, tab }));
  return tabsIn(sectionOf(route));
}

/** Returns whether the user's privileges let a tab show anything. The page offers only such tabs. */
export function maySee(route: TabRoute, may: May): boolean {
  if (route.view === "datacenter")
    return DATACENTER_NEEDS[route.tab ?? "summary"]?.some((need) => may(...need)) ?? true;
  if (route.view === "guest")
    return (route.tab !== "console" && route.tab !== "output") || may(`/vms/${route.vmid}`, "VM.Console");
  const privilege = NODE_NEEDS[route.tab ?? "summary"];
  return privilege === undefined || may(`/nodes/${route.node}`, privilege);
}

/**
 * Parses a URL fragment such as `#/datacenter/cluster`, `#/node/n1/tasks`, `#/storage/n1/local` or
 * `#/guest/100`. An unknown fragment leads to the datacenter.
 */
export function parseRoute(hash: string): Route {
  const [, view, name = "", segment = ""] = hash.replace(/^#/, "").split("/");
  if (view === "node" && name) return { view, node: decode(name), ...parseTab(view, segment) };
  if (view === "storage" && name && segment) return { view, node: decode(name), storage: decode(segment) };
  if (view === "guest" && /^\d+$/.test(name)) {
    const tab = segment === "snapshots" || segment === "backup" ? "timeline" : segment; // as in old bookmarks
    return { view, vmid: Number(name), ...parseTab(view, tab) };
  }
  const section = SECTION_NAMES.find((known) => known === view);
  if (section !== undefined) {
    // Bookmarks may name a tab under any section, such as `#/settings/users`.
    const tab = TABS.datacenter.find((known) => known === name) ?? SECTIONS[section][0];
    return { view: "datacenter", tab };
  }
  return { view: "datacenter", ...parseTab("datacenter", view === "datacenter" ? name : "") };
}

/** Returns the URL fragment of a view, for links. */
export function hrefOf(route: Route): string {
  if (route.view === "storage") {
    return `#/storage/${encodeURIComponent(route.node)}/${encodeURIComponent(route.storage)}`;
  }
  const tab = route.tab === undefined || route.tab === "summary" ? "" : `/${route.tab}`;
  if (route.view === "node") return `#/node/${encodeURIComponent(route.node)}${tab}`;
  if (route.view === "guest") return `#/guest/${route.vmid}${tab}`;
  return tab === "" ? "#/" : `#/datacenter${tab}`;
}

/** The tab of the backup jobs, with the dialog that adds a place off site. */
export const OFFSITE_HREF = "#/datacenter/backups/offsite";

export function goTo(route: Route): void {
  location.hash = hrefOf(route);
}

export const useRoute = (): Route => parseRoute(useHash());

export function useHash(): string {
  return useSyncExternalStore(
    (listener) => {
      window.addEventListener("hashchange", listener);
      return () => window.removeEventListener("hashchange", listener);
    },
    () => location.hash,
  );
}

/** Returns `{ tab }` for the tab that `segment` names. Returns `{}` for the default tab or an unknown one. */
function parseTab<View extends keyof typeof TABS>(view: View, segment: string): { tab?: Tab<View> } {
  const tabs: readonly Tab<View>[] = TABS[view];
  const tab = tabs.slice(1).find((name) => name === segment);
  return tab === undefined ? {} : { tab };
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
