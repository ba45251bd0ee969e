/**
 * Names what can change an answer, and finds these topics in the server's events. Pure.
 *
 *     useLive(["pools"], "/pools", [on.file("user.cfg")])
 *
 * Every query declares its topics, and is requested again when an event has one of them. If the user's rights
 * change, or events may have been missed, all queries are requested again.
 */

import { isRemoval, type Change, type Removal } from "./changes";
import type { GuestStatus, Resource } from "./types";

export type Topic = string & { readonly isTopic: true };

const topic = (...words: (string | number)[]) => words.join(" ") as Topic;

export const on = {
  /** A node has come, gone or begun a planned change, or the cluster has got or lost quorum. */
  members: topic("members"),
  /** The QDevice's vote has come or gone. */
  votes: topic("votes"),
  problems: topic("problems"),
  /** Some task has ended. */
  taskEnd: topic("task"),
  /** A storage has appeared or gone on a node, or has become available or unavailable there. */
  storages: topic("storages"),
  /** A file in /etc/pve has changed. A path that ends with a slash stands for all files below it. */
  file: (path: string) => topic("file", path),
  guestFile: (vmid: number) => topic("guest file", vmid),
  anyGuestFile: topic("guest file"),
  /** A guest has another status, node, lock or state in HA. */
  guestState: (vmid: number) => topic("guest", vmid),
  /** The events bring the changed rows themselves, so nothing has to be requested. */
  rows: topic("rows"),
  /** The answer also changes without an event, so it is polled while the page shows it. */
  time: topic("time"),
};

/** Declares an answer that never changes, or whose query key has all that it depends on. */
export const NOTHING = "nothing";
/** Declares an answer that is read anew for each dialog, and must not change while the user decides. */
export const ONE_LOOK = "one look";

export type ChangedBy = readonly [Topic, ...Topic[]] | typeof NOTHING | typeof ONE_LOOK;

export const QUORUM = [on.members, on.votes, on.file("corosync.conf")] as const;

const GUEST_FILE = /^nodes\/[^/]+\/(?:qemu-server|lxc)\/(\d+)\.conf$/;

type ReportedStatus = (vmid: number) => GuestStatus["status"] | undefined;

/**
 * Returns the topics of the changes.
 *
 * `rows` is the cached list of resources, and each change is compared with it.
 * A recent request may already have brought the change into that list.
 * So a guest's new state is also compared with `reportedStatus`, the state that its own node last reported.
 */
export function topicsOf(
  rows: readonly Resource[],
  changes: readonly Change[],
  reportedStatus: ReportedStatus = () => undefined,
): Set<Topic> {
  const oldRows = new Map(rows.map((row) => [row.id, row]));
  const ofChange = (change: Change): Topic[] => {
    switch (change.name) {
      case "cluster":
        return [on.members];
      case "votes":
      case "problems":
        return [on[change.name]];
      case "task":
        return change.data.endtime === undefined ? [] : [on.taskEnd];
      case "store":
        return ofFile(change.data.path);
      case "resource":
        return ofRow(oldRows.get(change.data.id), change.data, reportedStatus);
    }
  };
  return new Set(changes.flatMap(ofChange));
}

function ofFile(path: string): Topic[] {
  const vmid = GUEST_FILE.exec(path)?.[1];
  if (vmid !== undefined) return [on.guestFile(Number(vmid)), on.anyGuestFile];
  const folders = [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index + 1));
  return [path, ...folders].map(on.file);
}

function ofRow(
  oldRow: Resource | undefined,
  newRow: Resource | Removal,
  reportedStatus: ReportedStatus,
): Topic[] {
  const differs = (...fields: (keyof Resource)[]) =>
    isRemoval(newRow) || fields.some((field) => oldRow?.[field] !== newRow[field]);
  const [kind] = newRow.id.split("/");
  if (kind === "node") return differs("status", "kvorum-state") ? [on.members] : [];
  if (kind === "storage") return differs("status", "content") ? [on.storages] : [];
  if (isRemoval(newRow) || newRow.vmid === undefined) return [];
  const reported = reportedStatus(newRow.vmid);
  const nodeDisagrees = reported !== undefined && (reported === "stopped") !== (newRow.status === "stopped");
  return nodeDisagrees || differs("status", "node", "lock", "hastate") ? [on.guestState(newRow.vmid)] : [];
}
