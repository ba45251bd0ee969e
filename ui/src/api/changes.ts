/** Applies the server's events to the page's cached data, and determines which data must be requested again. Pure. */

import type { ClusterStatusRow, GuestStatus, Resource, TaskRow } from "./types";

/** An event of /api2/events with its parsed data. */
export type Change =
  | { name: "resource"; data: Resource | Gone }
  | { name: "task"; data: TaskRow }
  | { name: "cluster"; data: Membership }
  | { name: "store"; data: { path: string; gone?: 1 } };

interface Gone {
  id: string;
  gone: 1;
}

export interface Membership {
  name?: string | null;
  quorate: boolean | 0 | 1;
  reason?: string;
  online: string[];
  offline: string[];
}

const NAMES = new Set(["resource", "task", "cluster", "store"]);

/** Returns the change that an event describes, or undefined for an unknown or invalid event. */
export function readChange(name: string, data: string): Change | undefined {
  if (!NAMES.has(name)) return undefined;
  try {
    const value: unknown = JSON.parse(data);
    return typeof value === "object" && value !== null ? ({ name, data: value } as Change) : undefined;
  } catch {
    return undefined;
  }
}

/** Returns the rows of /cluster/resources after the changes. It is the same array if nothing changed. */
export function applyResources(rows: Resource[], changes: readonly Change[]): Resource[] {
  const news = new Map<string, Resource | Gone>();
  for (const change of changes) if (change.name === "resource") news.set(change.data.id, change.data);
  if (news.size === 0) return rows;
  const kept = rows.flatMap((row) => {
    const now = news.get(row.id);
    news.delete(row.id);
    return now === undefined ? [row] : isGone(now) ? [] : [now];
  });
  const added = [...news.values()].filter((now) => !isGone(now)) as Resource[];
  return [...kept, ...added];
}

/** Returns the rows of /cluster/tasks after the changes. */
export function applyTasks(rows: TaskRow[], changes: readonly Change[]): TaskRow[] {
  const news = new Map<string, TaskRow>();
  for (const change of changes) if (change.name === "task") news.set(change.data.upid, change.data);
  if (news.size === 0) return rows;
  const kept = rows.map((row) => {
    const now = news.get(row.upid);
    news.delete(row.upid);
    return now ?? row;
  });
  return [...news.values(), ...kept];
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

/** A prefix of query keys. It names cached data that events can't update, so the page must request it again. */
export type Stale = readonly (string | number)[];

const CLUSTER: Stale[] = [["status"], ["quorum"], ["votes"], ["migrate"], ["join"], ["device"], ["forecast"]];
/** Data that a task may have changed when it ends. */
const BY_TASK: Stale[] = [["volumes"], ["storages"], ["history"], ["backups"], ["replication"]];
const CERTIFICATE_FILE = /^nodes\/([^/]+)\/[^/]+-ssl\.pem$/;
const GUEST_FILE = /^nodes\/[^/]+\/qemu-server\/(\d+)\.conf$/;

/** Data that comes from a guest's configuration file. */
const OF_GUEST = ["config", "pending", "snapshots", "guest", "migrate", "cloudinit"];
/** Data that comes from other configuration files, by the file's path. */
const OF_FILE = new Map<string, Stale[]>([
  ["corosync.conf", CLUSTER],
  ["user.cfg", [["account"], ["rights"], ["pools"]]],
  ["storage.cfg", [["storage entries"], ["storages"]]],
  ["jobs.cfg", [["backup jobs"], ["realm-sync"]]],
  ["replication.cfg", [["replication"]]],
  ["notifications.cfg", [["notifications"]]],
]);

/**
 * Returns the query keys of the data that the changes make outdated.
 *
 * `rows` is the cached list of resources, and each change is compared with it. A recent request may already have brought the
 * change into that list. So a guest's new state is also compared with `told`, the state that its own node last reported.
 */
export function madeStale(
  rows: readonly Resource[],
  changes: readonly Change[],
  told: (vmid: number) => GuestStatus["status"] | undefined = () => undefined,
): Stale[] {
  const stale = new Map<string, Stale>();
  const add = (...keys: Stale[]) => keys.forEach((key) => stale.set(key.join("/"), key));
  const before = new Map(rows.map((row) => [row.id, row]));
  for (const change of changes) {
    if (change.name === "cluster") add(...CLUSTER);
    else if (change.name === "task" && change.data.endtime !== undefined) add(...BY_TASK);
    else if (change.name === "store") add(...staleByFile(change.data.path));
    else if (change.name === "resource") add(...staleByRow(before.get(change.data.id), change.data, told));
  }
  return [...stale.values()];
}

function staleByFile(path: string): Stale[] {
  const vmid = GUEST_FILE.exec(path)?.[1];
  if (vmid !== undefined) return OF_GUEST.map((what) => [what, Number(vmid)]);
  const node = CERTIFICATE_FILE.exec(path)?.[1];
  if (node !== undefined) return [["certificate", node], ["join"]];
  if (path.startsWith("ha/")) return [["ha"]];
  return OF_FILE.get(path) ?? [];
}

function staleByRow(
  before: Resource | undefined,
  now: Resource | Gone,
  told: (vmid: number) => GuestStatus["status"] | undefined,
): Stale[] {
  if (isGone(now)) return [];
  if (now.type === "node") return before?.status === now.status ? [] : [["status"], ["quorum"], ["node", now.node ?? ""]];
  if (now.vmid === undefined) return [];
  const last = told(now.vmid);
  const apart = last !== undefined && (last === "stopped") !== (now.status === "stopped");
  const same = before?.status === now.status && before?.node === now.node && before?.lock === now.lock && before?.hastate === now.hastate;
  return same && !apart ? [] : [["guest", now.vmid], ["migrate", now.vmid]];
}

function isGone(row: Resource | Gone): row is Gone {
  return "gone" in row;
}
