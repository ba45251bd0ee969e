/** The requests that change a guest's power state, migrate a guest, or stop a task. */

import { callAndRefresh } from "./live";
import { guestPath, taskPath } from "./paths";

export type PowerAction = "start" | "resume" | "shutdown" | "reboot" | "hibernate" | "stop" | "reset";

/**
 * Starts the task that changes a guest's power state, and returns the task's ID (UPID).
 *
 * "stop" is like a power cut, and "reset" is like pressing the reset button.
 */
export async function power(node: string, vmid: number, action: PowerAction): Promise<string> {
  const statusPath = `${guestPath(node, vmid)}/status`;
  switch (action) {
    case "hibernate":
      return callAndRefresh("POST", `${statusPath}/suspend`, { todisk: 1 });
    case "stop":
      // "overrule-shutdown" first cancels a running shutdown or reboot of the guest.
      return callAndRefresh("POST", `${statusPath}/stop`, { "overrule-shutdown": 1 });
    default:
      return callAndRefresh("POST", `${statusPath}/${action}`);
  }
}

export interface Migration {
  target: string;
  online: boolean;
  withLocalDisks: boolean;
}

/** Starts the task that migrates a guest to another node, and returns the task's UPID. */
export async function migrate(node: string, vmid: number, migration: Migration): Promise<string> {
  return callAndRefresh("POST", `${guestPath(node, vmid)}/migrate`, {
    target: migration.target,
    online: migration.online ? 1 : undefined,
    "with-local-disks": migration.withLocalDisks ? 1 : undefined,
  });
}

/** Stops a running task. */
export async function stopTask(node: string, upid: string): Promise<void> {
  await callAndRefresh("DELETE", taskPath(node, upid));
}
