/** Applies the server's events to the page's cached lists. Pure. */

import type { Events, Having } from "./answers";
import type { ClusterStatusRow, Resource, TaskRow } from "./types";

/** An event of /api2/events with its parsed data. */
export type Change =
  | { name: "resource"; data: Resource | Removal }
  | { name: "task"; data: TaskRow }
  | { name: "cluster"; data: Membership }
  | { name: "store"; data: Having<Events["store"], "path"> }
  | { name: "votes" | "problems"; data: object };

export type Removal = Extract<Events["resource"], { gone: 1 }>;

export type Membership = Having<Events["cluster"], "quorate" | "online" | "offline">;

const EVENT_NAMES = new Set(["resource", "task", "cluster", "store", "votes", "problems"]);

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
  const { quorate, online, offline, awaits = [] } = last.data;
  return rows.map((row) => {
    if (row.type === "cluster") return { ...row, quorate: quorate ? 1 : 0, "kvorum-awaits": awaits };
    if (online.includes(row.name)) return { ...row, online: 1 };
    return offline.includes(row.name) ? { ...row, online: 0 } : row;
  });
}

export function isRemoval(row: Resource | Removal): row is Removal {
  return "gone" in row;
}
