/**
 * The requests that manage the cluster's storages (storage.cfg), and that list a file server's exports or
 * shares.
 */

import { useQueries, useQuery } from "@tanstack/react-query";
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

/** Returns each node's ZFS pools and datasets. A node without ZFS has none. */
export function useZfsPools(nodes: readonly string[]) {
  const answers = useQueries({
    queries: nodes.map((node) => ({
      queryKey: ["zfs pools", node],
      queryFn: () => call("GET", `${nodePath(node)}/scan/zfs`),
    })),
  });
  const poolsOf = (index: number) => answers[index]?.data?.map(({ pool }) => pool) ?? [];
  return {
    byNode: new Map(nodes.map((node, index) => [node, poolsOf(index)])),
    isPending: answers.some(({ isPending }) => isPending),
  };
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
