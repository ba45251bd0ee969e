/** Paths of the API. */

/** Returns the path of a guest. */
export function guestPath(node: string, vmid: number): string {
  return `${nodePath(node)}/qemu/${vmid}`;
}

/** Returns the path of a task. */
export function taskPath(node: string, upid: string): string {
  return `${nodePath(node)}/tasks/${encodeURIComponent(upid)}`;
}

/** Returns the path of a node. */
export function nodePath(node: string): string {
  return `/nodes/${encodeURIComponent(node)}`;
}

/** Returns the path of a user below /access. `area` is "tfa" or "users". */
export function userPath(area: "tfa" | "users", user: string): string {
  return `/access/${area}/${encodeURIComponent(user)}`;
}
