/** The requests of a guest's tabs and of the wizard: devices, options, snapshots, consoles, new guests. */

import type { Answer, Having, Row } from "./answers";
import { ApiError, call } from "./client";
import { callAndRefresh, refreshAll, reread, startTask, useGuest, useLive } from "./live";
import { containerPath, guestPath, nodePath, vmPath, type GuestPlace, type GuestType } from "./paths";
import { useQueries, useQuery } from "./query";
import { NOTHING, on, ONE_LOOK } from "./topics";

/**
 * A row of GET …/pending. `value` is the current value, and `pending` is the value after the next start.
 * `delete` is 1 if the setting will be deleted, and 2 if its volume will be deleted as well.
 */
export type PendingRow = Row<"/nodes/{}/qemu/{}/pending">;

/** A row of GET /nodes/N/storage; sizes are bytes. */
export type StorageRow = Having<Row<"/nodes/{}/storage">, "storage" | "type" | "content">;

export type VolumeRow = Having<Row<"/nodes/{}/storage/{}/content">, "volid">;

/** A row of GET …/snapshot. The last one, `current`, is the present state. */
export type SnapshotRow = Having<Row<"/nodes/{}/qemu/{}/snapshot">, "name">;

/** The answer of POST …/vncproxy and …/termproxy. */
export type ConsoleOffer = Answer<"/nodes/{}/qemu/{}/termproxy", "POST">;

/**
 * The parameters of a configuration change: the new settings, and optionally `delete`, `revert` and `digest`.
 */
export type Settings = Record<string, string | number | undefined>;

/**
 * Returns a guest's settings, including the `digest` of its configuration file.
 *
 * This takes two requests, and the digest is read first. If the file changes between them, the digest is
 * outdated. The server then refuses a save, so the change is not overwritten.
 * The digest does not come from the cache, where a request that began before the change may still be running.
 */
export const usePending = (guest: GuestPlace) =>
  useGuest("pending", guest, async (path): Promise<PendingRow[]> => {
    const { digest } = await call("GET", `${path}/config`);
    const rows = await call("GET", `${path}/pending`);
    return [...rows, { key: "digest", value: digest }];
  });

export const useSnapshots = (guest: GuestPlace) =>
  useLive(["snapshots", guest.vmid, guest.node], `${guestPath(guest)}/snapshot`, [on.guestFile(guest.vmid)], {
    missing: null,
  });

export const useStorages = (node: string) =>
  useLive(["storages", node], `${nodePath(node)}/storage`, [on.taskEnd, on.storages, on.file("storage.cfg")]);

export const useSnapshotFeature = (guest: GuestPlace) =>
  useLive(["snapshot-feature", guest.vmid, guest.node], `${guestPath(guest)}/feature?feature=snapshot`, [
    on.guestFile(guest.vmid),
  ]);

export const useVolumes = (node: string, storage: string, content: string) =>
  useLive(
    ["volumes", node, storage, content],
    `${nodePath(node)}/storage/${encodeURIComponent(storage)}/content?content=${content}`,
    [on.taskEnd, on.storages],
    { missing: [] },
  );

/** Returns the files of one type on these storages of a node, and the first error. */
export function useFiles(node: string, storages: readonly string[], content: "iso" | "vztmpl") {
  const answers = useQueries({
    queries: storages.map((storage) => ({
      queryKey: ["volumes", node, storage, content],
      changedBy: [on.taskEnd, on.storages],
      queryFn: () =>
        call("GET", `${nodePath(node)}/storage/${encodeURIComponent(storage)}/content`, { content }),
    })),
  });
  return {
    images: answers.flatMap(({ data }) => data ?? []),
    isPending: answers.some(({ isPending }) => isPending),
    failure: answers.find(({ error }) => error)?.error?.message,
  };
}

export const useBridges = (node: string) =>
  useLive(["bridges", node], `${nodePath(node)}/network`, [on.file("sdn/.running-config"), on.taskEnd], {
    missing: [],
    parameters: { type: "any_bridge" },
  });

export const useCpuModels = (node: string) =>
  useLive(
    ["cpus", node],
    `${nodePath(node)}/capabilities/qemu/cpu`,
    [on.file("virtual-guest/cpu-models.conf")],
    { missing: [] },
  );

export const useUsbDevices = (node: string, enabled = true) =>
  useLive(["usb", node], `${nodePath(node)}/hardware/usb`, [on.time], { missing: [], enabled });

export const useMachines = (node: string) =>
  useLive(["machines", node], `${nodePath(node)}/capabilities/qemu/machines`, NOTHING, {
    missing: [],
  });

/** Returns an id that no guest has. */
export function nextId(): Promise<string> {
  return call("GET", "/cluster/nextid");
}

/** Sends settings. A change that the running guest refuses is taken back, because the next start may fail too. */
async function sendSettings<T>(settings: Settings, send: (parameters: Settings) => Promise<T>): Promise<T> {
  try {
    return await send({ ...settings, "kvorum-revert-failed": 1 });
  } finally {
    void refreshAll();
  }
}

/** Has the server refuse a size that the whole storage or node could not hold. */
async function sendIfFitting<T>(values: Settings, send: (parameters: Settings) => Promise<T>): Promise<T> {
  try {
    return await send({ ...values, "kvorum-must-fit": 1 });
  } catch (error) {
    // During an update of the cluster, the guest's node may not know this parameter yet.
    if (error instanceof ApiError && "kvorum-must-fit" in error.fields) return send(values);
    throw error;
  }
}

/** Changes settings without a task. Ends when the page has the new values and digest for the next edit. */
export async function setOptions(guest: GuestPlace, settings: Settings): Promise<void> {
  const send = (values: Settings) =>
    sendSettings(values, (parameters) => call("PUT", `${guestPath(guest)}/config`, parameters));
  await (guest.type === "qemu" && "memory" in settings ? sendIfFitting(settings, send) : send(settings));
  await Promise.all(["pending", "config"].map((key) => reread([key, guest.vmid, guest.node])));
}

/** Replaces a guest's tags with what `change` makes of the present ones. */
export async function changeTags(guest: GuestPlace, change: (tags: string) => string): Promise<void> {
  const path = `${guestPath(guest)}/config` as const;
  const { tags: before = "", digest } = await call("GET", path);
  const tags = change(String(before));
  if (tags !== String(before))
    await call("PUT", path, tags === "" ? { delete: "tags", digest } : { tags, digest });
}

/** Makes a change that may create or remove volumes. Returns its task's UPID; a container's has no task. */
export async function setDevices(guest: GuestPlace, settings: Settings): Promise<string | undefined> {
  if (guest.type === "qemu")
    return sendSettings(settings, (parameters) =>
      call("POST", `${vmPath(guest.node, guest.vmid)}/config`, parameters),
    );
  await setOptions(guest, settings);
}

/** Enlarges a disk. `size` has the form `+SIZE`. */
export async function growDisk(
  guest: GuestPlace,
  disk: string,
  size: string,
  digest?: string,
): Promise<string> {
  return sendIfFitting({ disk, size, digest }, (values) =>
    startTask("PUT", `${guestPath(guest)}/resize`, values),
  );
}

/** Returns the key and the options that an unused disk had before it was detached, if they are known. */
export function useFormerDrive({ vmid }: GuestPlace, key: string) {
  const { data, isFetchedAfterMount } = useQuery({
    queryKey: ["detached", vmid],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", `/kvorum/guests/${vmid}/detached-disks`),
    gcTime: 0,
  });
  return { former: data?.[key], isKnown: isFetchedAfterMount };
}

/** Moves a VM's disk, or a stopped container's volume, to another storage. `delete` removes the old volume. */
export async function moveDisk(
  { type, node, vmid }: GuestPlace,
  disk: string,
  options: Settings,
): Promise<string> {
  return type === "lxc"
    ? startTask("POST", `${containerPath(node, vmid)}/move_volume`, { volume: disk, ...options })
    : startTask("POST", `${vmPath(node, vmid)}/move_disk`, { disk, ...options });
}

export async function enrollEfiKeys(node: string, vmid: number): Promise<string> {
  return startTask("POST", `/kvorum${vmPath(node, vmid)}/enroll-efi-keys`, {});
}

/**
 * Returns the settings that are on the cloud-init drive now, and the changes that regenerating the drive
 * would apply.
 */
export const useCloudInit = (node: string, vmid: number) =>
  useGuest("cloudinit", { type: "qemu", node, vmid }, () => call("GET", `${vmPath(node, vmid)}/cloudinit`));

/** Regenerates the guest's cloud-init drive. */
export async function renewCloudInit(node: string, vmid: number): Promise<void> {
  await callAndRefresh("PUT", `${vmPath(node, vmid)}/cloudinit`);
}

export async function createGuest(
  node: string,
  settings: Settings,
  type: GuestType = "qemu",
): Promise<string> {
  return startTask("POST", `${nodePath(node)}/${type}`, settings);
}

/** Like `createGuest`, for a VM whose memory the user has typed. */
export const createFittingVm = (node: string, settings: Settings): Promise<string> =>
  sendIfFitting(settings, (values) => createGuest(node, values));

/** Deletes a guest, and takes it out of its jobs and HA. */
export async function destroyGuest(guest: GuestPlace): Promise<string> {
  return startTask("DELETE", guestPath(guest), { purge: 1 });
}

export async function cloneGuest(guest: GuestPlace, options: Settings): Promise<string> {
  return startTask("POST", `${guestPath(guest)}/clone`, options);
}

/** Converts a guest to a template. Returns the task's UPID; a container's conversion has no task. */
export async function makeTemplate({ type, node, vmid }: GuestPlace): Promise<string | undefined> {
  if (type === "qemu") return startTask("POST", `${vmPath(node, vmid)}/template`);
  await callAndRefresh("POST", `${containerPath(node, vmid)}/template`);
}

export async function takeSnapshot(guest: GuestPlace, options: Settings): Promise<string> {
  return startTask("POST", `${guestPath(guest)}/snapshot`, options);
}

export async function deleteSnapshot(guest: GuestPlace, name: string): Promise<string> {
  return startTask("DELETE", snapshotPath(guest, name));
}

export async function describeSnapshot(guest: GuestPlace, name: string, text: string): Promise<void> {
  await callAndRefresh("PUT", `${snapshotPath(guest, name)}/config`, { description: text });
}

function snapshotPath(guest: GuestPlace, name: string) {
  return `${guestPath(guest)}/snapshot/${encodeURIComponent(name)}` as const;
}

/** Removes a guest's lock. The server refuses while an operation is working on the guest. */
export async function unlockGuest(guest: GuestPlace): Promise<void> {
  await callAndRefresh("POST", `/kvorum${guestPath(guest)}/unlock`);
}
