/**
 * Converts between views and URL fragments.
 * A guest's URL does not name its node, so it stays valid after a migration.
 */

import { useSyncExternalStore } from "react";

/**
 * The tabs of each view, with the default tab first.
 * A new tab also needs a label under `tab` in the dictionaries, and a component in its view.
 */
export const TABS = {
  datacenter: [
    "summary",
    "guests",
    "cluster",
    "storage",
    "backups",
    "ha",
    "notifications",
    "pools",
    "realms",
  ],
  node: ["summary", "network", "shell", "tasks"],
  guest: [
    "summary",
    "console",
    "hardware",
    "cloudinit",
    "options",
    "snapshots",
    "backup",
    "replication",
    "tasks",
  ],
} as const;

export type Tab<View extends keyof typeof TABS = keyof typeof TABS> = (typeof TABS)[View][number];

/** The privilege that each tab needs to show anything. Users who lack it don't see the tab. */
export const TAB_PRIVILEGES: Partial<Record<Tab, string>> = {
  cluster: "Sys.Audit",
  backups: "Sys.Audit",
  ha: "Sys.Audit",
  notifications: "Mapping.Audit",
  pools: "Pool.Audit",
  realms: "Sys.Audit",
  network: "Sys.Audit",
  shell: "Sys.Console",
  console: "VM.Console",
};

export type Route =
  | { view: "datacenter"; tab?: Tab<"datacenter"> }
  | { view: "node"; node: string; tab?: Tab<"node"> }
  | { view: "storage"; node: string; storage: string }
  | { view: "guest"; vmid: number; tab?: Tab<"guest"> };

/**
 * Parses a URL fragment such as `#/datacenter/cluster`, `#/node/n1/tasks`, `#/storage/n1/local` or
 * `#/guest/100`. An unknown fragment leads to the datacenter.
 */
export function parseRoute(hash: string): Route {
  const [, view, name = "", segment = ""] = hash.replace(/^#/, "").split("/");
  if (view === "node" && name) return { view, node: decode(name), ...parseTab(view, segment) };
  if (view === "storage" && name && segment) return { view, node: decode(name), storage: decode(segment) };
  if (view === "guest" && /^\d+$/.test(name)) return { view, vmid: Number(name), ...parseTab(view, segment) };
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

export function goTo(route: Route): void {
  location.hash = hrefOf(route);
}

export function useRoute(): Route {
  const hash = useSyncExternalStore(
    (listener) => {
      window.addEventListener("hashchange", listener);
      return () => window.removeEventListener("hashchange", listener);
    },
    () => location.hash,
  );
  return parseRoute(hash);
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
