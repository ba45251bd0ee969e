/** The page's requests that change guests or stop tasks. Most return the UPID of their task. */

import { callAndRefresh } from "./live";
import { guestPath, taskPath } from "./paths";

export type PowerAction = "start" | "resume" | "shutdown" | "reboot" | "hibernate" | "stop" | "reset";

export interface Migration {
  target: string;
  online: boolean;
  withLocalDisks: boolean;
}

/** Changes a guest's power state. "stop" is like a power cut, and "reset" is like pressing the reset button. */
export async function power(node: string, vmid: number, action: PowerAction): Promise<string> {
  if (action === "hibernate") return callAndRefresh("POST", `${guestPath(node, vmid)}/status/suspend`, { todisk: 1 });
  if (action === "stop") return callAndRefresh("POST", `${guestPath(node, vmid)}/status/stop`, { "overrule-shutdown": 1 });
  return callAndRefresh("POST", `${guestPath(node, vmid)}/status/${action}`);
}

/** Migrates a guest to another node. */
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
