/**
 * The requests that manage the cluster's storages (storage.cfg), and that list a file server's exports or
 * shares.
 */

import { useQuery } from "@tanstack/react-query";
import type { Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh } from "./live";
import { nodePath } from "./paths";

export type StorageEntry = Row<"/storage">;

export const useStorageEntries = () =>
  useQuery({ queryKey: ["storage entries"], queryFn: () => call("GET", "/storage") });

export async function addStorage(settings: Parameters): Promise<void> {
  await callAndRefresh("POST", "/storage", settings);
}

export const entryPath = (storage: string) => `/storage/${encodeURIComponent(storage)}` as const;

export async function changeStorage(storage: string, settings: Parameters): Promise<void> {
  await callAndRefresh("PUT", entryPath(storage), settings);
}

export async function removeStorage(storage: string): Promise<void> {
  await callAndRefresh("DELETE", entryPath(storage));
}

/** Returns the paths that an NFS server exports, as a node sees them. */
export async function exportsOf(node: string, server: string): Promise<string[]> {
  const rows = await call("GET", `${nodePath(node)}/scan/nfs`, { server });
  return rows.map(({ path }) => path);
}

/**
 * Returns the shares of an SMB server that a user can see. Without a user, it logs in with SMB guest access.
 */
export async function sharesOf(node: string, server: string, credentials: Parameters): Promise<string[]> {
  const rows = await call("GET", `${nodePath(node)}/scan/cifs`, {
    server,
    ...credentials,
  });
  return rows.map(({ share }) => share);
}
