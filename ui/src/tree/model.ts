/** The tree of the cluster (datacenter, nodes, guests), as the list of rows that are visible. */

import type { GuestType } from "../api/paths";
import type { ClusterStatusRow, Resource } from "../api/types";
import { splitTags } from "../guest/tagList";
import { collator } from "../shell/listing";

/** A guest is `starting` from the moment when HA takes it from a failed node until it runs. */
export type GuestState = "running" | "starting" | "stopped" | "paused" | "suspended" | "template" | "unknown";
export type NodeState = "online" | "offline" | "unknown";

export interface Guest {
  type: GuestType;
  vmid: number;
  name: string;
  node: string;
  state: GuestState;
  lock: string | undefined;
  resource: Resource;
}

/** Only VMs have snapshots, backups, replication, migration and HA. */
export const isVm = ({ type }: Pick<Guest, "type">): boolean => type === "qemu";

/** Returns a guest's id in HA, such as `vm:100` or `ct:200`. */
export const sidOf = (guest: Pick<Guest, "type" | "vmid">): string =>
  `${isVm(guest) ? "vm" : "ct"}:${guest.vmid}`;

/** Returns whether a guest must be shut down before a volume can move. Only a VM's disks move while it runs. */
export const mustStopToMove = (guest: Guest): boolean =>
  !isVm(guest) && (guest.state === "running" || guest.state === "paused");

/** Returns the content type of the storages that can hold a guest's volumes. */
export const contentOf = (guest: Pick<Guest, "type">) => (isVm(guest) ? "images" : "rootdir");

/**
 * Returns whether the guest is hibernated: its memory is saved on disk, and the next start resumes from it.
 */
export function isHibernated(guest: Pick<Guest, "lock" | "state">): boolean {
  return guest.lock === "suspended" && guest.state === "stopped";
}

/**
 * Returns whether a guest's `mem` is what the guest uses. Without a report from a VM, it is the memory of
 * QEMU's process, which grows to the VM's size and stays there.
 */
export const reportsMemory = ({ type, resource }: Pick<Guest, "type" | "resource">): boolean =>
  type === "lxc" || (resource.memhost !== undefined && resource.mem !== resource.memhost);

/** Returns whether the guest is off because its QEMU or init has ended without being asked to. */
export const hasCrashed = (guest: Pick<Guest, "state" | "resource">): boolean =>
  guest.state === "stopped" && guest.resource["kvorum-crashed"] !== undefined;

/** Returns the state that the page shows for a guest. Its actions go by `state` alone. */
export function shownState(guest: Pick<Guest, "state" | "resource">): GuestState | "crashed" | "moving" {
  if (isMoving(guest)) return "moving";
  return hasCrashed(guest) ? "crashed" : guest.state;
}

/** A node that fails during a migration leaves its last report behind, which then says nothing. */
export const isMoving = ({ state, resource }: Pick<Guest, "state" | "resource">): boolean =>
  Boolean(resource["kvorum-moving"]) && (state !== "unknown" || resource.status === "unknown");

export interface Node {
  name: string;
  state: NodeState;
  address: string | undefined;
  local: boolean;
  guests: Guest[];
  storages: Storage[];
  resource: Resource | undefined;
}

export const isInMaintenance = ({ resource }: Pick<Node, "resource">): boolean =>
  Boolean(resource?.["kvorum-maintenance"]);

export type ShownNodeState = NonNullable<Resource["kvorum-state"]>;

/** Returns the server's word for what a node does. The node's actions go by `state` alone. */
export const shownNodeState = ({ resource, state }: Pick<Node, "state" | "resource">): ShownNodeState =>
  resource?.["kvorum-state"] ?? state;

const PLANNED = ["joining", "rebooting", "off", "asleep", "returning"] as const;
export type PlannedState = (typeof PLANNED)[number];

/** Returns the planned change that a node is in, if any. */
export const plannedState = (node: Pick<Node, "state" | "resource">): PlannedState | undefined =>
  PLANNED.find((state) => state === shownNodeState(node));

/** Like `plannedState`, by the node's name. */
export function plannedStateOf({ nodes }: Pick<Cluster, "nodes">, name: string): PlannedState | undefined {
  const node = nodes.find((each) => each.name === name);
  return node && plannedState(node);
}

/** Returns whether a node is offline against the plan. */
export const isLost = (node: Pick<Node, "state" | "resource">): boolean => shownNodeState(node) === "offline";

/** Returns whether a node is offline as planned. */
export const isOffAsPlanned = (node: Pick<Node, "state" | "resource">): boolean =>
  node.state === "offline" && !isLost(node);

export interface Storage {
  name: string;
  node: string;
  available: boolean;
  /** Whether its node is off as planned. */
  isOff?: boolean;
  resource: Resource;
}

/** Returns the word for a storage's state. */
export const storageState = ({ available, isOff }: Storage) =>
  available ? "available" : isOff ? "off" : "unknown";

export interface Cluster {
  /** The cluster's name; undefined on a node without a cluster. */
  name: string | undefined;
  quorate: boolean;
  nodes: Node[];
  guests: Guest[];
}

export type Row =
  | { kind: "datacenter"; key: string; level: 1; expanded: boolean }
  | { kind: "node"; key: string; level: 2; expanded: boolean; node: Node }
  | { kind: "group"; key: string; level: 2; expanded: boolean; name: string; count: number }
  | { kind: "guest"; key: string; level: 3; guest: Guest }
  | { kind: "storage"; key: string; level: 2 | 3; storage: Storage };

export const DATACENTER_KEY = "datacenter";

/**
 * Builds the model of the cluster from /cluster/status and /cluster/resources.
 * Its lists are sorted in a stable order.
 */
export function readCluster(status: ClusterStatusRow[], resources: Resource[]): Cluster {
  const clusterRow = status.find((row) => row.type === "cluster");
  const nodes = new Map<string, Node>();
  for (const row of status) {
    if (row.type !== "node") continue;
    nodes.set(row.name, {
      name: row.name,
      state: row.online ? "online" : "offline",
      address: row.ip !== undefined && isLoopback(row.ip) ? undefined : row.ip,
      local: Boolean(row.local),
      guests: [],
      storages: [],
      resource: undefined,
    });
  }
  for (const resource of resources) {
    if (resource.type !== "node" || !resource.node) continue;
    const listedNode = nodes.get(resource.node);
    if (listedNode) listedNode.resource = resource;
    else nodes.set(resource.node, unlistedNode(resource.node, resource));
  }
  const guests = resources.flatMap(readGuest).sort((a, b) => a.vmid - b.vmid);
  for (const guest of guests) {
    const node = nodes.get(guest.node) ?? unlistedNode(guest.node, undefined);
    nodes.set(guest.node, node);
    // The node's last report outlives the node by some seconds.
    if (node.state === "offline" && guest.state !== "template") guest.state = "unknown";
    node.guests.push(guest);
  }
  for (const storage of resources.flatMap(readStorage).sort((a, b) => a.name.localeCompare(b.name))) {
    const node = nodes.get(storage.node);
    node?.storages.push({
      ...storage,
      available: storage.available && node.state !== "offline",
      isOff: isOffAsPlanned(node),
    });
  }
  return {
    name: clusterRow?.name,
    quorate: clusterRow ? Boolean(clusterRow.quorate) : true,
    nodes: [...nodes.values()].sort((a, b) => collator.compare(a.name, b.name)),
    guests,
  };
}

export const isLoopback = (address: string): boolean => address.startsWith("127.") || address === "::1";

/** Returns whether a guest has a name of its own. The server calls any other guest "VM 100" or "CT 100". */
export const isNamed = ({ vmid, name }: Pick<Guest, "vmid" | "name">): boolean =>
  !["", `VM ${vmid}`, `CT ${vmid}`, `CT${vmid}`].includes(name);

/** Returns a guest's id and name, such as "100 web", or only the id if the guest has no name. */
export const labelOf = (guest: Pick<Guest, "vmid" | "name">): string =>
  isNamed(guest) ? `${guest.vmid} ${guest.name}` : String(guest.vmid);

/** Returns whether HA has paused the guest, because its node has no majority. Only HA ends that pause. */
export const isPausedByHa = ({ state, resource }: Guest): boolean =>
  state === "paused" && Boolean(resource["kvorum-ha-paused"]);

/** Returns the labels of the first few guests as a list. */
export function labelsOf(guests: readonly Guest[], limit = 5): string {
  const more = guests.length > limit ? [`… (+${guests.length - limit})`] : [];
  return [...guests.slice(0, limit).map(labelOf), ...more].join(", ");
}

/** Returns whether there is another node, to which guests could move or be replicated. */
export const hasPeers = ({ nodes }: Pick<Cluster, "nodes">): boolean => nodes.length > 1;

export const isOffline = (cluster: Pick<Cluster, "nodes">, node: string): boolean =>
  cluster.nodes.some(({ name, state }) => name === node && state === "offline");

function unlistedNode(name: string, resource: Resource | undefined): Node {
  const state = resource?.status === "online" || resource?.status === "offline" ? resource.status : "unknown";
  return { name, state, address: undefined, local: false, guests: [], storages: [], resource };
}

function readGuest(resource: Resource): Guest[] {
  const { type } = resource;
  if ((type !== "qemu" && type !== "lxc") || resource.vmid === undefined || !resource.node) return [];
  const isStarting =
    "kvorum-recovered-from" in resource && resource.hastate === "starting" && resource.status !== "running";
  return [
    {
      type,
      vmid: resource.vmid,
      name: resource.name ?? `${type === "lxc" ? "CT" : "VM"} ${resource.vmid}`,
      node: resource.node,
      state: isStarting ? "starting" : resource["kvorum-ha-paused"] ? "paused" : guestState(resource),
      lock: isStarting ? undefined : resource.lock,
      resource,
    },
  ];
}

/** Returns the state that a guest's own node reports. */
export function stateOf(status: { status: string; qmpstatus?: string | undefined }): GuestState {
  const paused = status.status === "running" && status.qmpstatus === "paused";
  return guestState({ status: paused ? "paused" : status.status });
}

function readStorage(resource: Resource): Storage[] {
  if (resource.type !== "storage" || !resource.storage || !resource.node) return [];
  const available = resource.status === "available";
  return [{ name: resource.storage, node: resource.node, available, resource }];
}

const GUEST_STATES = new Set<string>(["running", "stopped", "paused", "suspended"]);

function guestState(resource: Pick<Resource, "status" | "template">): GuestState {
  if (resource.template) return "template";
  const status = resource.status ?? "unknown";
  return GUEST_STATES.has(status) ? (status as GuestState) : "unknown";
}

export const GROUPINGS = ["node", "pool", "tag"] as const;
export type Grouping = (typeof GROUPINGS)[number];

/** Returns the visible rows. Shared storages follow the nodes. `folded` has the keys of the collapsed rows. */
export function visibleRows(cluster: Cluster, folded: ReadonlySet<string>, by: Grouping = "node"): Row[] {
  const expanded = !folded.has(DATACENTER_KEY);
  const rows: Row[] = [{ kind: "datacenter", key: DATACENTER_KEY, level: 1, expanded }];
  if (!expanded) return rows;
  if (by !== "node") return [...rows, ...groupedRows(cluster.guests, folded, by)];
  for (const node of cluster.nodes) {
    const key = nodeKey(node.name);
    const open = !folded.has(key);
    rows.push({ kind: "node", key, level: 2, expanded: open, node });
    if (!open) continue;
    for (const guest of node.guests) {
      rows.push({ kind: "guest", key: guestKey(guest.vmid), level: 3, guest });
    }
    for (const storage of node.storages.filter(({ resource }) => !resource.shared)) {
      rows.push({ kind: "storage", key: storageKey(storage), level: 3, storage });
    }
  }
  for (const storage of sharedStorages(cluster)) {
    rows.push({ kind: "storage", key: storageKey(storage), level: 2, storage });
  }
  return rows;
}

/** Returns whether two rows are drawn alike. */
export function looksSame(a: Row, b: Row): boolean {
  if (a.kind !== "guest" || b.kind !== "guest") return lookOf(a) === lookOf(b);
  const [x, y] = [a.guest, b.guest];
  return (
    x.vmid === y.vmid &&
    x.type === y.type &&
    x.name === y.name &&
    shownState(x) === shownState(y) &&
    x.lock === y.lock &&
    x.resource.tags === y.resource.tags
  );
}

/** Returns what is drawn of a row that is not a guest's. */
function lookOf(row: Row): string {
  const details =
    row.kind === "node"
      ? [shownNodeState(row.node), row.node.guests.length]
      : row.kind === "storage"
        ? [row.storage.node, row.storage.available]
        : [row.kind === "group" && row.count];
  return [row.key, isBranch(row) && row.expanded, ...details].join();
}

/**
 * Returns each pool or tag with its guests, and last the group "" with all other guests.
 * A guest's first row has the guest's usual key.
 */
function groupedRows(guests: readonly Guest[], folded: ReadonlySet<string>, by: "pool" | "tag"): Row[] {
  const groups = new Map<string, Guest[]>();
  for (const guest of guests) {
    const names = splitTags(by === "tag" ? guest.resource.tags : guest.resource.pool);
    for (const name of names.length > 0 ? names : [""]) {
      if (!groups.get(name)?.push(guest)) groups.set(name, [guest]);
    }
  }
  const rows: Row[] = [];
  const listed = new Set<number>();
  for (const [name, members] of [...groups].sort(
    ([a], [b]) => Number(!a) - Number(!b) || a.localeCompare(b),
  )) {
    const key = `${by}/${name}`;
    rows.push({ kind: "group", key, level: 2, expanded: !folded.has(key), name, count: members.length });
    for (const guest of folded.has(key) ? [] : members) {
      const suffix = listed.has(guest.vmid) ? `/${name}` : "";
      rows.push({ kind: "guest", key: guestKey(guest.vmid) + suffix, level: 3, guest });
      listed.add(guest.vmid);
    }
  }
  return rows;
}

/** Returns each shared storage once, as a node reports it that can use it. */
export function sharedStorages({ nodes }: Pick<Cluster, "nodes">): Storage[] {
  const byName = new Map<string, Storage>();
  for (const storage of nodes.flatMap(({ storages }) => storages)) {
    const known = byName.get(storage.name);
    // A node that is off must not hide the fault that another node reports.
    const isBetter = known === undefined || (!known.available && !storage.isOff);
    if (storage.resource.shared && isBetter) byName.set(storage.name, storage);
  }
  return [...byName.values()].sort((a, b) => a.name.localeCompare(b.name));
}

export const nodeKey = (name: string): string => `node/${name}`;
export const guestKey = (vmid: number): string => `guest/${vmid}`;

export const storageKey = ({ node, name, resource }: Storage): string =>
  resource.shared ? `storage/${name}` : `storage/${node}/${name}`;

export type Step = { focus: string } | { fold: string } | { unfold: string } | null;

/** Returns what a key does in the focused row, as in the ARIA tree pattern; null if it does nothing. */
export function stepOnKey(rows: Row[], focus: string, pressedKey: string): Step {
  const index = Math.max(
    0,
    rows.findIndex((row) => row.key === focus),
  );
  const row = rows[index];
  if (!row) return null;
  switch (pressedKey) {
    case "ArrowDown":
      return focusOn(rows[index + 1]);
    case "ArrowUp":
      return focusOn(rows[index - 1]);
    case "Home":
      return focusOn(rows[0]);
    case "End":
      return focusOn(rows.at(-1));
    case "ArrowRight":
      if (!isBranch(row)) return null;
      return row.expanded ? focusOn(childOf(rows, index)) : { unfold: row.key };
    case "ArrowLeft":
      if (isBranch(row) && row.expanded) return { fold: row.key };
      return focusOn(rows.slice(0, index).findLast((above) => above.level < row.level));
    default:
      return null;
  }
}

/** Returns whether a row can have children. */
export function isBranch(row: Row): row is Extract<Row, { expanded: boolean }> {
  return "expanded" in row;
}

function childOf(rows: Row[], index: number): Row | undefined {
  const [row, next] = [rows[index], rows[index + 1]];
  return row && next && next.level > row.level ? next : undefined;
}

function focusOn(row: Row | undefined): Step {
  return row ? { focus: row.key } : null;
}
