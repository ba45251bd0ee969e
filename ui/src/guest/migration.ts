/** The possible targets of a migration, and the obstacles. */

import type { MigrationCheck } from "../api/types";
import type { Dictionary } from "../i18n/en";
import type { Guest, Node } from "../tree/model";

export interface Target {
  name: string;
  /** Why the guest can't migrate to this node; undefined if it can. */
  obstacle: string | undefined;
  freeMemory: number | undefined;
}

/**
 * Returns all nodes except the guest's own.
 * Possible targets come first, with the most free memory at the top.
 *
 * The order uses the memory figures in `initialNodes`, the nodes as they were when the dialog opened.
 * This keeps the list from reordering while the user looks at it.
 */
export function targetsFor(
  guest: Guest,
  nodes: Node[],
  check: MigrationCheck | null | undefined,
  t: Dictionary,
  initialNodes: Node[] = nodes,
): Target[] {
  const initialFreeMemory = new Map(initialNodes.map((node) => [node.name, freeMemory(node)]));
  return nodes
    .filter((node) => node.name !== guest.node)
    .map((node) => ({
      name: node.name,
      obstacle: obstacleAt(node, check, t),
      freeMemory: freeMemory(node),
    }))
    .sort(
      (a, b) =>
        Number(a.obstacle !== undefined) - Number(b.obstacle !== undefined) ||
        (initialFreeMemory.get(b.name) ?? 0) - (initialFreeMemory.get(a.name) ?? 0) ||
        a.name.localeCompare(b.name),
    );
}

function obstacleAt(node: Node, check: MigrationCheck | null | undefined, t: Dictionary): string | undefined {
  if (node.state !== "online") return t.migrate.isOffline;
  const refusal = check?.not_allowed_nodes?.[node.name];
  if (refusal) {
    const storages = refusal.unavailable_storages ?? [];
    return storages.length > 0 ? t.migrate.lacksStorage(storages.join(", ")) : t.migrate.notAllowed;
  }
  const allowedNodes = check?.allowed_nodes;
  return allowedNodes && !allowedNodes.includes(node.name) ? t.migrate.notAllowed : undefined;
}

function freeMemory(node: Node): number | undefined {
  const { mem, maxmem } = node.resource ?? {};
  return mem === undefined || maxmem === undefined ? undefined : Math.max(0, maxmem - mem);
}

/** Returns the local disks, which a migration would copy. */
export function localDisks(check: MigrationCheck | null | undefined): string[] {
  return (check?.local_disks ?? []).filter((disk) => !disk.cdrom).map((disk) => disk.volid);
}
