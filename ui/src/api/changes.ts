/**
 * Applies the server's events to the page's cached data, and determines which data must be requested again.
 * Pure.
 */

import type { Events, Having } from "./answers";
import type { ClusterStatusRow, GuestStatus, Resource, TaskRow } from "./types";

/** An event of /api2/events with its parsed data. */
export type Change =
  | { name: "resource"; data: Resource | Removal }
  | { name: "task"; data: TaskRow }
  | { name: "cluster"; data: Membership }
  | { name: "store"; data: Having<Events["store"], "path"> };

type Removal = Extract<Events["resource"], { gone: 1 }>;

export type Membership = Having<Events["cluster"], "quorate" | "online" | "offline">;

const EVENT_NAMES = new Set(["resource", "task", "cluster", "store"]);

/** Returns the change that an event describes, or undefined for an unknown or invalid event. */
export function readChange(name: string, data: string): Change | undefined {
  if (!EVENT_NAMES.has(name)) return undefined;
  try {
    const value: unknown = JSON.parse(data);
    return typeof value === "object" && value !== null ? ({ name, data: value } as Change) : undefined;
  } catch {
    return undefined;
  }
}

/** Returns the rows of /cluster/resources after the changes. It is the same array if nothing changed. */
export function applyResources(rows: Resource[], changes: readonly Change[]): Resource[] {
  const updates = new Map<string, Resource | Removal>();
  for (const change of changes) if (change.name === "resource") updates.set(change.data.id, change.data);
  if (updates.size === 0) return rows;
  const existing = rows.flatMap((row) => {
    const update = updates.get(row.id);
    updates.delete(row.id);
    return update === undefined ? [row] : isRemoval(update) ? [] : [update];
  });
  const added = [...updates.values()].filter((update) => !isRemoval(update)) as Resource[];
  return [...existing, ...added];
}

/** Returns the rows of /cluster/tasks after the changes. */
export function applyTasks(rows: TaskRow[], changes: readonly Change[]): TaskRow[] {
  const updates = new Map<string, TaskRow>();
  for (const change of changes) if (change.name === "task") updates.set(change.data.upid, change.data);
  if (updates.size === 0) return rows;
  const existing = rows.map((row) => {
    const update = updates.get(row.upid);
    updates.delete(row.upid);
    return update ?? row;
  });
  return [...updates.values(), ...existing];
}

/** Returns the rows of /cluster/status after the changes: quorum, and which nodes are online. */
export function applyMembership(rows: ClusterStatusRow[], changes: readonly Change[]): ClusterStatusRow[] {
  const last = changes.findLast((change) => change.name === "cluster");
  if (last?.name !== "cluster") return rows;
  const { quorate, online, offline } = last.data;
  return rows.map((row) => {
    if (row.type === "cluster") return { ...row, quorate: quorate ? 1 : 0 };
    if (online.includes(row.name)) return { ...row, online: 1 };
    return offline.includes(row.name) ? { ...row, online: 0 } : row;
  });
}

/**
 * A prefix of query keys. It names cached data that events can't update, so the page must request it again.
 */
export type KeyPrefix = readonly (string | number)[];

const CLUSTER_KEYS: KeyPrefix[] = [
  ["status"],
  ["quorum"],
  ["votes"],
  ["migrate"],
  ["join"],
  ["device"],
  ["forecast"],
  ["problems"],
  ["ha"],
  ["verdicts"],
  ["networks"],
];
/** The data that may be outdated when a task ends. */
const TASK_KEYS: KeyPrefix[] = [
  ["replication", "copies"],
  ["volumes"],
  ["storages"],
  ["history"],
  ["backups"],
  ["snapshot jobs"],
  ["timeline"],
  ["replication"],
];
const CERTIFICATE_FILE = /^nodes\/([^/]+)\/[^/]+-ssl\.pem$/;
const GUEST_FILE = /^nodes\/[^/]+\/(?:qemu-server|lxc)\/(\d+)\.conf$/;

/** Data that comes from a guest's configuration file. */
const GUEST_KEYS = ["config", "pending", "snapshots", "timeline", "guest", "migrate", "cloudinit"];
/** Data that comes from other configuration files, by the file's path. */
const KEYS_BY_FILE = new Map<string, KeyPrefix[]>([
  ["corosync.conf", CLUSTER_KEYS],
  ["user.cfg", [["account"], ["rights"], ["pools"], ["access"]]],
  ["domains.cfg", [["realms"]]],
  ["datacenter.cfg", [["options"]]],
  ["storage.cfg", [["storage entries"], ["storages"]]],
  ["failures.jsonl", [["failures"]]],
  ["acknowledged-problems.json", [["problems"]]],
  ["openings", [["problems"]]],
  ["jobs.cfg", [["backup jobs"], ["snapshot jobs"], ["realm-sync"]]],
  ["replication.cfg", [["replication"]]],
  ["notifications.cfg", [["notifications"]]],
  ["status.cfg", [["metric servers"]]],
]);

/**
 * Returns the query keys of the data that the changes make outdated.
 *
 * `rows` is the cached list of resources, and each change is compared with it.
 * A recent request may already have brought the change into that list.
 * So a guest's new state is also compared with `reportedStatus`, the state that its own node last reported.
 */
export function staleKeys(
  rows: readonly Resource[],
  changes: readonly Change[],
  reportedStatus: (vmid: number) => GuestStatus["status"] | undefined = () => undefined,
): KeyPrefix[] {
  const stale = new Map<string, KeyPrefix>();
  const add = (...keys: KeyPrefix[]) => keys.forEach((key) => stale.set(key.join("/"), key));
  const oldRows = new Map(rows.map((row) => [row.id, row]));
  for (const change of changes) {
    if (change.name === "cluster") add(...CLUSTER_KEYS);
    else if (change.name === "task" && change.data.endtime !== undefined)
      add(...(change.data.type.startsWith("acme") ? [["certificate"]] : TASK_KEYS));
    else if (change.name === "store") add(...staleByFile(change.data.path));
    else if (change.name === "resource")
      add(...staleByRow(oldRows.get(change.data.id), change.data, reportedStatus));
  }
  return [...stale.values()];
}

function staleByFile(path: string): KeyPrefix[] {
  const vmid = GUEST_FILE.exec(path)?.[1];
  if (vmid !== undefined) return [...GUEST_KEYS.map((prefix) => [prefix, Number(vmid)]), ["networks"]];
  const node = CERTIFICATE_FILE.exec(path)?.[1];
  if (node !== undefined) return [["certificate", node], ["join"]];
  if (path.endsWith(".fw") || path.startsWith("firewall/")) return [["firewall"]];
  if (path === "sdn/.running-config") return [["networks"], ["bridges"]];
  if (path.startsWith("sdn/")) return [["networks"]];
  if (path.startsWith("selftest")) return [["selftest"]];
  if (path.startsWith("ha/")) return [["ha"]];
  return KEYS_BY_FILE.get(path) ?? [];
}

function staleByRow(
  oldRow: Resource | undefined,
  newRow: Resource | Removal,
  reportedStatus: (vmid: number) => GuestStatus["status"] | undefined,
): KeyPrefix[] {
  if (isRemoval(newRow)) return [];
  if (newRow.type === "node")
    return oldRow?.status === newRow.status ? [] : [["status"], ["quorum"], ["node", newRow.node ?? ""]];
  if (newRow.vmid === undefined) return [];
  const reported = reportedStatus(newRow.vmid);
  const nodeDisagrees = reported !== undefined && (reported === "stopped") !== (newRow.status === "stopped");
  const unchanged =
    oldRow?.status === newRow.status &&
    oldRow?.node === newRow.node &&
    oldRow?.lock === newRow.lock &&
    oldRow?.hastate === newRow.hastate;
  return unchanged && !nodeDisagrees
    ? []
    : [
        ["guest", newRow.vmid],
        ["migrate", newRow.vmid],
      ];
}

function isRemoval(row: Resource | Removal): row is Removal {
  return "gone" in row;
}
