/** Paths of the API. Their types keep the fixed segments, from which `answers.ts` finds an answer's type. */

export type NodePath = ReturnType<typeof nodePath>;
export type VmPath = ReturnType<typeof vmPath>;
export type GuestPath = ReturnType<typeof guestPath>;
export type StoragePath = ReturnType<typeof storagePath>;

/** Returns the path of a storage, as a node sees it. */
export function storagePath(node: string, storage: string) {
  return `${nodePath(node)}/storage/${encodeURIComponent(storage)}` as const;
}

/** The API's names for a VM and for a container. */
export type GuestType = "qemu" | "lxc";

/** What a request about a guest must know. */
export interface GuestPlace {
  type: GuestType;
  node: string;
  vmid: number;
}

/** Returns the path of a guest, for the requests that both types have. */
export function guestPath({ type, node, vmid }: GuestPlace) {
  return type === "lxc" ? containerPath(node, vmid) : vmPath(node, vmid);
}

export function vmPath(node: string, vmid: number) {
  return `${nodePath(node)}/qemu/${vmid}` as const;
}

export function containerPath(node: string, vmid: number) {
  return `${nodePath(node)}/lxc/${vmid}` as const;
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
