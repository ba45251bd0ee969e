/** The requests that change the power state of guests and nodes, migrate guests, or stop a task. */

import type { Parameters } from "./client";
import { callAndRefresh } from "./live";
import { containerPath, guestPath, nodePath, taskPath, vmPath, type GuestPlace } from "./paths";

export type PowerAction = "start" | "resume" | "shutdown" | "reboot" | "hibernate" | "stop" | "reset";

/**
 * Starts the task that changes a guest's power state, and returns the task's ID (UPID).
 *
 * "stop" is like a power cut, and "reset" is like pressing the reset button.
 */
export async function power(guest: GuestPlace, action: PowerAction): Promise<string> {
  const statusPath = `${guestPath(guest)}/status` as const;
  const ofVm = `${vmPath(guest.node, guest.vmid)}/status` as const;
  switch (action) {
    case "hibernate":
      return callAndRefresh("POST", `${ofVm}/suspend`, { todisk: 1 });
    case "reset":
      return callAndRefresh("POST", `${ofVm}/reset`);
    case "stop":
      // "overrule-shutdown" first cancels a running shutdown or reboot of the guest.
      return callAndRefresh("POST", `${statusPath}/stop`, { "overrule-shutdown": 1 });
    default:
      return callAndRefresh("POST", `${statusPath}/${action}`);
  }
}

export interface Migration {
  target: string;
  /** Whether the guest runs. A VM then keeps running, and a container is restarted on the target. */
  online: boolean;
  withLocalDisks: boolean;
}

/** Starts the task that migrates a guest to another node, and returns the task's UPID. */
export async function migrate({ type, node, vmid }: GuestPlace, migration: Migration): Promise<string> {
  if (type === "lxc")
    return callAndRefresh("POST", `${containerPath(node, vmid)}/migrate`, {
      target: migration.target,
      restart: migration.online ? 1 : undefined,
    });
  return callAndRefresh("POST", `${vmPath(node, vmid)}/migrate`, {
    target: migration.target,
    online: migration.online ? 1 : undefined,
    "with-local-disks": migration.withLocalDisks ? 1 : undefined,
  });
}

/** Starts one task that acts on all these guests, wherever they are, and returns the task's UPID. */
export function actOnMany(
  action: "start" | "shutdown" | "migrate",
  vmids: readonly number[],
  options: Parameters = {},
): Promise<string> {
  return callAndRefresh("POST", `/cluster/bulk-action/guest/${action}`, { vms: vmids.join(), ...options });
}

/** Reboots a node, or powers it off. The node first shuts its guests down. */
export async function powerNode(node: string, command: "reboot" | "shutdown"): Promise<void> {
  await callAndRefresh("POST", `${nodePath(node)}/status`, { command });
}

/** Starts the task that shuts down all guests and nodes, and returns the task's UPID. */
export const shutDownCluster = (): Promise<string> => callAndRefresh("POST", "/kvorum/cluster/shutdown");

/** Stops a running task. */
export async function stopTask(node: string, upid: string): Promise<void> {
  await callAndRefresh("DELETE", taskPath(node, upid));
}
