/**
 * The requests that list a storage's content, delete volumes, and download files.
 * Uploads are in `uploads.ts`.
 */

import { call, type Parameters } from "./client";
import type { VolumeRow } from "./guest";
import { refreshAll, useLive } from "./live";
import { nodePath } from "./paths";

/** Returns the whole content of a storage, as a node sees it. */
export const useContent = (node: string, storage: string) =>
  useLive<VolumeRow[]>(["volumes", node, storage], `${storagePath(node, storage)}/content`);

/** The answer of GET /nodes/N/query-url-metadata. The size is in bytes. */
export interface UrlMetadata {
  filename?: string;
  mimetype?: string;
  size?: number;
}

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

async function startTask(
  verb: "POST" | "DELETE",
  path: string,
  parameters: Parameters = {},
): Promise<string> {
  return call<string>(verb, path, parameters).finally(() => void refreshAll());
}

function storagePath(node: string, storage: string): string {
  return `${nodePath(node)}/storage/${encodeURIComponent(storage)}`;
}

/** The answer of GET …/import-metadata, which describes the VM in an OVA or OVF file. */
export interface Appliance {
  "create-args": Readonly<Record<string, string | number>>;
  /** The volumes to import, by the disk's key. */
  disks: Readonly<Record<string, string>>;
  net: Readonly<Record<string, { model: string; macaddr?: string }>>;
  warnings: readonly { type: string }[];
}

export const useAppliance = (node: string, storage: string, volid: string) =>
  useLive<Appliance>(
    ["appliance", node, volid],
    `${nodePath(node)}/storage/${encodeURIComponent(storage)}/import-metadata?volume=${encodeURIComponent(volid)}`,
  );
