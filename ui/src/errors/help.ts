/** Finds the button and the link that help with an error. Pure. */

import type { Cause } from "../api/client";
import { choicesFor, type GuestAction } from "../guest/choices";
import { isKnown, type ErrorCode } from "../i18n/errors";
import type { Remedy } from "../problems/model";
import type { Route, Tab } from "../shell/route";
import type { Cluster, Guest } from "../tree/model";

/** A remedy that only errors have. */
export type Fix =
  | { kind: "unlock"; guest: Guest }
  | { kind: "eject"; guest: Guest; drive: string; volume: string }
  | { kind: "enable"; storage: string }
  | { kind: "endMaintenance"; node: string };

export interface Help {
  fix?: Fix | undefined;
  remedy?: Remedy | undefined;
  place?: Route | undefined;
}

/** The codes whose remedy is an action on the guest in the value `vmid`. */
const ACTIONS: Partial<Record<ErrorCode, GuestAction>> = {
  "guest-hibernated": "resume",
  "guest-running": "shutdown",
  "guest-not-running": "start",
  "shutdown-timed-out": "stop",
  "ha-manages-guest": "ha",
  "ha-gave-up": "ha",
  "ha-needs-replica": "protect",
  "ha-cannot-manage": "protect",
};

/** The codes that lead to a tab of the guest in the value `vmid`. */
const GUEST_TABS: Partial<Record<ErrorCode, Tab<"guest">>> = {
  "guest-moved": "summary",
  "guest-locked": "tasks",
  "guest-busy": "tasks",
  "ha-gave-up": "tasks",
  "guest-protected": "options",
  "agent-not-configured": "options",
  "shutdown-timed-out": "console",
  "guest-has-snapshots": "timeline",
  "snapshot-needs-disk": "timeline",
  "start-failed": "hardware",
  "no-serial-port": "hardware",
  "drive-volume-missing": "hardware",
  "snapshots-unsupported": "hardware",
  "local-device": "hardware",
  "nothing-to-replicate": "hardware",
  "guest-has-replication": "replication",
  "last-copy": "summary",
};

const DATACENTER_TABS: Partial<Record<ErrorCode, Tab<"datacenter">>> = {
  "internal-error": "journal",
  "no-quorum": "cluster",
  "outcome-unknown": "tasks",
  "node-offline": "nodes",
  "join-guests-running": "guests",
  "guest-has-clones": "guests",
  "storage-missing": "storage",
  "storage-not-on-node": "storage",
  "storage-unavailable": "storage",
  "content-not-allowed": "storage",
  "no-space": "storage",
  "ha-cannot-move": "ha",
  "ha-group-in-use": "ha",
};

/** The codes that lead to a tab of the node on which the request or the task has failed. */
const NODE_TABS: Partial<Record<ErrorCode, Tab<"node">>> = {
  "bridge-missing": "network",
  "package-missing": "shell",
};

/** Returns what helps with an error. `node` is the node on which it happened, if that is known. */
export function helpFor({ code, values }: Cause, cluster: Cluster, node: string | undefined): Help {
  if (!isKnown(code)) return {};
  const guest = () => cluster.guests.find(({ vmid }) => String(vmid) === String(values.vmid));
  return {
    fix: fixFor(code, values, guest),
    remedy: remedyFor(code, cluster, guest),
    place: placeFor(code, node, guest),
  };
}

type FindGuest = () => Guest | undefined;

function fixFor(code: ErrorCode, values: Cause["values"], findGuest: FindGuest): Fix | undefined {
  if (code === "storage-disabled") return { kind: "enable", storage: String(values.storage) };
  if (code === "node-in-maintenance") return { kind: "endMaintenance", node: String(values.node) };
  if (code !== "guest-locked" && code !== "local-cd" && code !== "cd-missing") return undefined;
  const guest = findGuest();
  if (guest === undefined) return undefined;
  if (code !== "guest-locked")
    return { kind: "eject", guest, drive: String(values.drive), volume: String(values.volume) };
  // An old task must not offer to remove a newer lock. That of a hibernated VM guards its saved memory.
  const { lock = values.lock } = guest.resource;
  return lock === values.lock ? { kind: "unlock", guest } : undefined;
}

function remedyFor(code: ErrorCode, cluster: Cluster, findGuest: FindGuest): Remedy | undefined {
  if (code === "ha-disarmed") return { kind: "armHa" };
  if (code === "ha-off") {
    const nodes = cluster.nodes.filter(({ state }) => state === "online").map(({ name }) => name);
    return { kind: "enableHa", nodes };
  }
  const action = ACTIONS[code];
  const guest = action && findGuest();
  if (action === undefined || guest === undefined) return undefined;
  const isPossible = choicesFor(guest, cluster).some((choice) => choice.action === action && choice.possible);
  return isPossible ? { kind: "guest", vmid: guest.vmid, action } : undefined;
}

function placeFor(code: ErrorCode, node: string | undefined, findGuest: FindGuest): Route | undefined {
  const [guestTab, nodeTab, tab] = [GUEST_TABS[code], NODE_TABS[code], DATACENTER_TABS[code]];
  const guest = guestTab && findGuest();
  if (guest) return { view: "guest", vmid: guest.vmid, tab: guestTab };
  if (nodeTab && node !== undefined) return { view: "node", node, tab: nodeTab };
  return tab && { view: "datacenter", tab };
}
