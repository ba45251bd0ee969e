/** Reads single files from a guest's earlier state. */

import type { Row } from "./answers";
import { ApiError, call } from "./client";
import { nodePath } from "./paths";
import { useQuery } from "./query";
import { NOTHING } from "./topics";

export type FileRow = Row<"/kvorum/nodes/{}/file-restore/list">;
export type Source = { volume: string } | { vmid: string; snapshot: string } | { vmid: string; copy: string };

export const codeOf = (error: unknown): string | undefined =>
  error instanceof ApiError ? error.coded?.code : undefined;

/** Returns a folder's entries. An earlier state never changes, so they are read once. */
export const useFolder = (node: string, source: Source, filepath: string) =>
  useQuery({
    queryKey: ["files", node, source, filepath],
    changedBy: NOTHING,
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/file-restore/list`, { ...source, filepath }),
    // The server answers before a slow source is open, and goes on opening it.
    retry: (_, error) => codeOf(error) === "files-opening",
    retryDelay: 0,
    staleTime: "static",
    gcTime: 0,
  });

/** Returns the address of a file, or of a folder as a zip archive. The browser streams it to the disk. */
export const downloadUrl = (node: string, source: Source, filepath: string): string =>
  `/api2/json/kvorum${nodePath(node)}/file-restore/download?${new URLSearchParams({ ...source, filepath }).toString()}`;

/** Installs libguestfs. Returns the UPID of the task. */
export const installReader = (node: string): Promise<string> =>
  call("POST", `/kvorum${nodePath(node)}/file-restore/install`);
