/** The requests of a guest's tabs and of the wizard: devices, options, snapshots, consoles, new guests. */

import { useQueries } from "@tanstack/react-query";
import { call, type Parameters } from "./client";
import { callAndRefresh, digestOf, refreshAll, useGuest, useLive } from "./live";
import { guestPath, nodePath } from "./paths";
import type { Flag, NetworkRow } from "./types";

/**
 * A row of GET …/pending. `value` is the current value, and `pending` is the value after the next start.
 * `delete` is 1 if the setting will be deleted, and 2 if its volume will be deleted as well.
 */
export interface PendingRow {
  key: string;
  value?: string | number;
  pending?: string | number;
  delete?: Flag | 2;
}

/** A row of GET /nodes/N/storage; sizes are bytes. */
export interface StorageRow {
  storage: string;
  type: string;
  content: string;
  avail?: number;
  shared?: Flag | boolean;
  active?: Flag | boolean;
}

/** A row of GET /nodes/N/storage/S/content. */
export interface VolumeRow {
  volid: string;
  content?: string;
  vmid?: number;
  /** When it was created, in Unix seconds. */
  ctime?: number;
  format?: string;
  size?: number;
}

/** A row of GET …/snapshot. The last one, `current`, is the present state. */
export interface SnapshotRow {
  name: string;
  description?: string;
  parent?: string;
  snaptime?: number;
  vmstate?: Flag | boolean;
}

/** The answer of POST …/vncproxy and …/termproxy. */
export interface ConsoleOffer {
  port: number | string;
  ticket: string;
  user: string;
}

/**
 * The parameters of a configuration change: the new settings, and optionally `delete`, `revert` and `digest`.
 */
export type Settings = Record<string, string | number | undefined>;

/**
 * Returns a guest's settings, including the `digest` of its configuration file.
 *
 * This takes two requests, and the digest is read first. If the file changes between them, the digest is
 * outdated. The server then refuses a save, so the change is not overwritten.
 */
export const usePending = (node: string, vmid: number) =>
  useGuest<PendingRow[]>("pending", node, vmid, "pending", async (verb, path) => {
    const digest = await digestOf(node, vmid);
    const rows = await call<PendingRow[]>(verb, path);
    return digest === undefined ? rows : [...rows, { key: "digest", value: digest }];
  });

export const useSnapshots = (node: string, vmid: number) =>
  useLive<SnapshotRow[] | null>(["snapshots", vmid, node], `${guestPath(node, vmid)}/snapshot`, {
    missing: null,
  });

export const useStorages = (node: string) =>
  useLive<StorageRow[]>(["storages", node], `${nodePath(node)}/storage`);

export const useVolumes = (node: string, storage: string, content: string) =>
  useLive<VolumeRow[]>(
    ["volumes", node, storage, content],
    `${nodePath(node)}/storage/${encodeURIComponent(storage)}/content?content=${content}`,
    { missing: [] },
  );

/** Returns the ISO images on these storages of a node, and the first error. */
export function useIsoImages(node: string, storages: readonly string[]) {
  const answers = useQueries({
    queries: storages.map((storage) => ({
      queryKey: ["volumes", node, storage, "iso"],
      queryFn: () =>
        call<VolumeRow[]>("GET", `${nodePath(node)}/storage/${encodeURIComponent(storage)}/content`, {
          content: "iso",
        }),
    })),
  });
  return {
    images: answers.flatMap(({ data }) => data ?? []),
    failure: answers.find(({ error }) => error)?.error?.message,
  };
}

export const useBridges = (node: string) =>
  useLive<(NetworkRow & { type?: string })[]>(["bridges", node], `${nodePath(node)}/network`, {
    missing: [],
  });

export const useCpuModels = (node: string) =>
  useLive<{ name: string }[]>(["cpus", node], `${nodePath(node)}/capabilities/qemu/cpu`, { missing: [] });

export const useMachines = (node: string) =>
  useLive<{ id: string; type?: string }[]>(
    ["machines", node],
    `${nodePath(node)}/capabilities/qemu/machines`,
    {
      missing: [],
    },
  );

/** Returns an id that no guest has. */
export async function nextId(): Promise<string> {
  return String(await call<string | number>("GET", "/cluster/nextid"));
}

/** Changes settings synchronously, without a task. */
export async function setOptions(node: string, vmid: number, settings: Settings): Promise<void> {
  await call<null>("PUT", `${guestPath(node, vmid)}/config`, settings).finally(() => void refreshAll());
}

/** Replaces a guest's tags with what `change` makes of the present ones. */
export async function changeTags(
  node: string,
  vmid: number,
  change: (tags: string) => string,
): Promise<void> {
  const path = `${guestPath(node, vmid)}/config`;
  const { tags: before = "", digest } = await call<Settings>("GET", path);
  const tags = change(String(before));
  if (tags !== String(before))
    await call("PUT", path, tags === "" ? { delete: "tags", digest } : { tags, digest });
}

/** Changes settings in a task, which may create or remove volumes. Returns its UPID. */
export async function setDevices(node: string, vmid: number, settings: Settings): Promise<string> {
  return startTask("POST", `${guestPath(node, vmid)}/config`, settings);
}

/** Enlarges a disk. `size` has the form `+SIZE`. */
export async function growDisk(
  node: string,
  vmid: number,
  disk: string,
  size: string,
  digest?: string,
): Promise<string> {
  return startTask("PUT", `${guestPath(node, vmid)}/resize`, { disk, size, digest });
}

/** Moves a disk to another storage, even while the guest runs. `delete` removes the old volume. */
export async function moveDisk(node: string, vmid: number, disk: string, options: Settings): Promise<string> {
  return startTask("POST", `${guestPath(node, vmid)}/move_disk`, { disk, ...options });
}

/**
 * Returns the settings that are on the cloud-init drive now, and the changes that regenerating the drive
 * would apply.
 */
export const useCloudInit = (node: string, vmid: number) =>
  useGuest<PendingRow[]>("cloudinit", node, vmid, "cloudinit");

/** Regenerates the guest's cloud-init drive. */
export async function renewCloudInit(node: string, vmid: number): Promise<void> {
  await callAndRefresh("PUT", `${guestPath(node, vmid)}/cloudinit`);
}

export async function createGuest(node: string, settings: Settings): Promise<string> {
  return startTask("POST", `${nodePath(node)}/qemu`, settings);
}

export async function destroyGuest(node: string, vmid: number): Promise<string> {
  return startTask("DELETE", guestPath(node, vmid));
}

export async function cloneGuest(node: string, vmid: number, options: Settings): Promise<string> {
  return startTask("POST", `${guestPath(node, vmid)}/clone`, options);
}

export async function makeTemplate(node: string, vmid: number): Promise<string> {
  return startTask("POST", `${guestPath(node, vmid)}/template`);
}

export async function takeSnapshot(node: string, vmid: number, options: Settings): Promise<string> {
  return startTask("POST", `${guestPath(node, vmid)}/snapshot`, options);
}

export async function rollBack(node: string, vmid: number, name: string, start: boolean): Promise<string> {
  return startTask("POST", `${snapshotPath(node, vmid, name)}/rollback`, { start: start ? 1 : undefined });
}

export async function deleteSnapshot(node: string, vmid: number, name: string): Promise<string> {
  return startTask("DELETE", snapshotPath(node, vmid, name));
}

export async function describeSnapshot(
  node: string,
  vmid: number,
  name: string,
  text: string,
): Promise<void> {
  await callAndRefresh("PUT", `${snapshotPath(node, vmid, name)}/config`, { description: text });
}

function snapshotPath(node: string, vmid: number, name: string): string {
  return `${guestPath(node, vmid)}/snapshot/${encodeURIComponent(name)}`;
}

async function startTask(
  verb: "POST" | "PUT" | "DELETE",
  path: string,
  parameters: Parameters = {},
): Promise<string> {
  // Refresh after a refusal, too. The cause may be a change that the page does not show yet.
  return call<string>(verb, path, parameters).finally(() => void refreshAll());
}
