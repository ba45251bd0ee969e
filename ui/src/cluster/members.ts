/** The cluster's members: their configuration, and whether they are online. */

import type { ClusterStatusRow, ConfiguredNode } from "../api/types";
import { linksOf } from "./invitation";

export interface Member {
  name: string;
  id: number | undefined;
  votes: number;
  /** The addresses by link number, in ascending order. */
  addresses: ReadonlyMap<number, string>;
  state: "online" | "offline";
  /** Whether this node serves the page. */
  local: boolean;
}

/** Returns every node that appears in the cluster's status or configuration, sorted by id. */
export function readMembers(status: ClusterStatusRow[], configured: ConfiguredNode[]): Member[] {
  const members = new Map<string, Member>();
  for (const row of status) {
    if (row.type !== "node") continue;
    const { name, nodeid: id, ip } = row;
    const state = row.online ? "online" : "offline";
    const addresses = new Map(ip === undefined ? [] : [[0, ip] as const]);
    members.set(name, { name, id, votes: 1, addresses, state, local: Boolean(row.local) });
  }
  for (const node of configured) {
    const name = node.name ?? node.node;
    const existing = members.get(name);
    const links = linksOf({ ...node });
    members.set(name, {
      name,
      id: node.nodeid ?? existing?.id,
      votes: node.quorum_votes ?? 1,
      addresses: links.size > 0 ? links : (existing?.addresses ?? links),
      state: existing?.state ?? "offline",
      local: existing?.local ?? false,
    });
  }
  return [...members.values()].sort((a, b) => (a.id ?? 0) - (b.id ?? 0) || a.name.localeCompare(b.name));
}

/** Returns the link numbers that any member uses, in ascending order. */
export function linkNumbers(members: readonly Member[]): number[] {
  return [...new Set(members.flatMap(({ addresses }) => [...addresses.keys()]))].sort((a, b) => a - b);
}
