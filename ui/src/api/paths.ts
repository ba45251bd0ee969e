/** Paths of the API. Their types keep the fixed segments, from which `answers.ts` finds an answer's type. */

export type NodePath = ReturnType<typeof nodePath>;
export type GuestPath = ReturnType<typeof guestPath>;
export type StoragePath = ReturnType<typeof storagePath>;

/** Returns the path of a storage, as a node sees it. */
export function storagePath(node: string, storage: string) {
  return `${nodePath(node)}/storage/${encodeURIComponent(storage)}` as const;
}

/** Returns the path of a guest. */
export function guestPath(node: string, vmid: number) {
  return `${nodePath(node)}/qemu/${vmid}` as const;
}

/** Returns the path of a task. */
export function taskPath(node: string, upid: string) {
  return `${nodePath(node)}/tasks/${encodeURIComponent(upid)}` as const;
}

/** Returns the path of a node. */
export function nodePath(node: string) {
  return `/nodes/${encodeURIComponent(node)}` as const;
}

/** Returns the path of a user below /access. `area` is "tfa" or "users". */
export function userPath<Area extends "tfa" | "users">(area: Area, user: string) {
  return `/access/${area}/${encodeURIComponent(user)}` as const;
}
