/** The possible targets of a migration, and the obstacles. */

import type { HaRule } from "../api/ha";
import type { GuestConfig, MigrationCheck } from "../api/types";
import { byPriority, splitList } from "../ha/model";
import type { Dictionary } from "../i18n/en";
import { isInMaintenance, plannedState, shownNodeState, sidOf, type Guest, type Node } from "../tree/model";
import { printProperties, readProperties } from "./properties";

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
  initialNodes = nodes,
  rules: readonly HaRule[] = [],
): Target[] {
  const initialFreeMemory = new Map(initialNodes.map((node) => [node.name, freeMemory(node)]));
  const resting = nodes.filter(isInMaintenance).map(({ name }) => name);
  return nodes
    .filter((node) => node.name !== guest.node)
    .map((node) => {
      const rule = forbiddingRule(guest, node.name, rules);
      return {
        name: node.name,
        obstacle: obstacleAt(node, check, t) ?? (rule === undefined ? undefined : t.migrate.forbidden(rule)),
        freeMemory: freeMemory(node),
      };
    })
    .sort(
      (a, b) =>
        Number(a.obstacle !== undefined) - Number(b.obstacle !== undefined) ||
        Number(resting.includes(a.name)) - Number(resting.includes(b.name)) ||
        (initialFreeMemory.get(b.name) ?? 0) - (initialFreeMemory.get(a.name) ?? 0) ||
        a.name.localeCompare(b.name),
    );
}

function obstacleAt(node: Node, check: MigrationCheck | null | undefined, t: Dictionary): string | undefined {
  if (node.state !== "online" || plannedState(node)) return t.state[shownNodeState(node)];
  const refusal = check?.not_allowed_nodes?.[node.name];
  if (refusal) {
    const storages = refusal.unavailable_storages;
    if (storages.length > 0) return t.migrate.lacksStorage(storages.join(", "));
    return t.migrate.notAllowed;
  }
  const allowedNodes = check?.allowed_nodes;
  return allowedNodes && !allowedNodes.includes(node.name) ? t.migrate.notAllowed : undefined;
}

function freeMemory(node: Node): number | undefined {
  const { mem, maxmem } = node.resource ?? {};
  return mem === undefined || maxmem === undefined ? undefined : Math.max(0, maxmem - mem);
}

/**
 * Returns the local disks, which a migration would copy.
 * `inUse` leaves out the disks that the guest does not need for a start.
 */
export function localDisks(check: MigrationCheck | null | undefined, { inUse = false } = {}): string[] {
  return (check?.local_disks ?? [])
    .filter((disk) => !disk.cdrom && !(inUse && disk.is_unused))
    .map((disk) => disk.volid);
}

/** Returns the CD drives that hold an image of a local storage, as pairs of key and volume. */
export function localCds(
  check: MigrationCheck | null | undefined,
  config: GuestConfig = {},
): [string, string][] {
  const images = (check?.local_disks ?? []).filter(
    ({ cdrom, volid }) => cdrom && !/-cloudinit\b/.test(volid),
  );
  return drivesOf(config).filter(([, volume]) => images.some(({ volid }) => volid === volume));
}

/** Returns the settings that eject the CDs of some drives. */
export function withoutCds(
  config: GuestConfig,
  keys: readonly string[],
): Record<string, string | number | undefined> {
  const emptied = (key: string) =>
    printProperties(
      { ...readProperties(String(config[key]), "file"), file: "none", size: undefined },
      "file",
    );
  return { ...Object.fromEntries(keys.map((key) => [key, emptied(key)])), digest: config.digest };
}

/** Returns a VM's disks and CD drives, or a container's mount points, as pairs of key and volume. */
export function drivesOf(config: GuestConfig): [string, string][] {
  return Object.entries(config)
    .filter(([key]) => /^(ide|sata|scsi|virtio|efidisk|tpmstate|mp)\d+$|^rootfs$/.test(key))
    .map(([key, value]) => [
      key,
      readProperties(String(value), "file").file ?? readProperties(String(value), "volume").volume ?? "",
    ]);
}

/** Returns the name of the strict HA rule that forbids a node for a guest, if there is one. */
function forbiddingRule(guest: Guest, node: string, rules: readonly HaRule[]): string | undefined {
  if (guest.resource.hastate === undefined || guest.resource.hastate === "ignored") return undefined;
  return rules.find(
    (rule) =>
      rule.strict &&
      !rule.disable &&
      rule["kvorum-trouble"] === undefined &&
      splitList(rule.resources).includes(sidOf(guest)) &&
      byPriority(rule.nodes).flat().includes(node) === (rule.affinity === "negative"),
  )?.rule;
}
