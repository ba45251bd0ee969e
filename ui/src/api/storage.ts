/**
 * The requests that list a storage's content, delete volumes, and download files.
 * Uploads are in `uploads.ts`.
 */

import type { Answer, Having } from "./answers";
import { call, type Parameters } from "./client";
import { startTask, useLive } from "./live";
import { nodePath, storagePath } from "./paths";
import { NOTHING, on } from "./topics";

/** Returns the whole content of a storage, as a node sees it. */
export const useContent = (node: string, storage: string) =>
  useLive(["volumes", node, storage], `${storagePath(node, storage)}/content`, [on.taskEnd, on.storages]);

export type StorageUsage = Answer<"/kvorum/nodes/{}/storage/{}/usage">;

/** Returns what fills a storage, or null if the user may not see that. */
export const useUsage = (node: string, storage: string) =>
  useLive(
    ["volumes", node, storage, "usage"],
    `/kvorum${storagePath(node, storage)}/usage`,
    [on.taskEnd, on.storages],
    {
      missing: null,
    },
  );

/** Returns the status of the Ceph cluster behind a storage. */
export const useCephStatus = (node: string, storage: string) =>
  useLive(["ceph", node, storage], `${nodePath(node)}/ceph/status`, [on.time], {
    parameters: { "kvorum-storage": storage },
    missing: null,
  });

/** The answer of GET /nodes/N/query-url-metadata. The size is in bytes. */
export type UrlMetadata = Answer<"/nodes/{}/query-url-metadata">;

/** Returns the name and size of the file at a URL, as a node sees them. */
export async function queryUrlMetadata(node: string, url: string, verify: boolean): Promise<UrlMetadata> {
  return call("GET", `${nodePath(node)}/query-url-metadata`, {
    url,
    "verify-certificates": verify ? undefined : 0,
  });
}

/** Makes a node download a file. Returns the UPID of the task. */
export async function download(node: string, storage: string, parameters: Parameters): Promise<string> {
  return startTask("POST", `${storagePath(node, storage)}/download-url`, parameters);
}

export async function deleteVolume(node: string, storage: string, volid: string): Promise<string> {
  return startTask("DELETE", `${storagePath(node, storage)}/content/${encodeURIComponent(volid)}`);
}

/** Takes the damaged files out of a restic repository. Returns the UPID of the task. */
export const repairStorage = (node: string, storage: string): Promise<string> =>
  startTask("POST", `/kvorum${storagePath(node, storage)}/repair`);

/** The answer of GET …/import-metadata, which describes the VM in an OVA or OVF file. */
export type Appliance = Having<
  Answer<"/nodes/{}/storage/{}/import-metadata">,
  "create-args" | "disks" | "net" | "warnings"
>;

export const useAppliance = (node: string, storage: string, volid: string) =>
  useLive(
    ["appliance", node, volid],
    `${nodePath(node)}/storage/${encodeURIComponent(storage)}/import-metadata?volume=${encodeURIComponent(volid)}`,
    NOTHING,
  );
