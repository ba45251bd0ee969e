/** The requests that manage the cluster's storages (storage.cfg), and that scan for new ones. */

import type { Item, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh } from "./live";
import { nodePath } from "./paths";
import { useQueries, useQuery } from "./query";
import { NOTHING, on, ONE_LOOK } from "./topics";

export type StorageEntry = Row<"/storage">;

export const useStorageEntries = () =>
  useQuery({
    queryKey: ["storage entries"],
    changedBy: [on.file("storage.cfg")],
    queryFn: () => call("GET", "/storage"),
  });

/** Returns the encryption key, if the settings ask for a new one. So does `changeStorage`. */
export async function addStorage(settings: Parameters): Promise<string | undefined> {
  return (await callAndRefresh("POST", "/storage", settings)).config?.["encryption-key"];
}

export const entryPath = (storage: string) => `/storage/${encodeURIComponent(storage)}` as const;

export async function changeStorage(storage: string, settings: Parameters): Promise<string | undefined> {
  return (await callAndRefresh("PUT", entryPath(storage), settings)).config?.["encryption-key"];
}

export async function removeStorage(storage: string): Promise<void> {
  await callAndRefresh("DELETE", entryPath(storage));
}

export type StorageKind = Row<"/kvorum/storage-kinds">;
type Setting = Item<StorageKind["settings"]>;

/** Returns the kinds of storage that the node of this page supports. Requested once. */
export const useStorageKinds = () =>
  useQuery({
    queryKey: ["storage kinds"],
    changedBy: NOTHING,
    queryFn: () => call("GET", "/kvorum/storage-kinds"),
    staleTime: Infinity,
  });

/** Returns the values that a node finds for a setting. */
export async function scan(node: string, setting: Setting, parameters: Parameters): Promise<string[]> {
  if (!setting.scan) return [];
  const { method, field } = setting.scan;
  // The server names the method, so the compiler can't know it. All scans return a list of rows.
  const rows = await call("GET", `${nodePath(node)}/scan/${method as "zfs"}`, parameters);
  return [...new Set(rows.map((row) => row[field as keyof typeof row]))];
}

interface Question {
  node: string;
  setting: Setting;
  parameters: Parameters;
}

/** Runs several scans. A node whose scan fails, for example because it has no ZFS, finds nothing. */
export function useScans(questions: readonly Question[]) {
  const answers = useQueries({
    queries: questions.map(({ node, setting, parameters }) => ({
      queryKey: ["scan", node, setting.scan, parameters],
      changedBy: ONE_LOOK,
      queryFn: () => scan(node, setting, parameters),
      retry: false,
      gcTime: 0,
    })),
  });
  return questions.map((question, index) => ({
    ...question,
    values: answers[index]?.data ?? [],
    isPending: answers[index]?.isPending ?? true,
  }));
}
