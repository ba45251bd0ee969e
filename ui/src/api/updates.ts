/** The requests that refresh, list and install a node's updates. */

import type { Answer, Row } from "./answers";
import { call } from "./client";
import { startTask } from "./live";
import { nodePath } from "./paths";
import { useQuery, type Live } from "./query";
import { NOTHING, on } from "./topics";

export type UpdateStatus = Answer<"/kvorum/nodes/{}/updates">;
export type Update = Row<"/nodes/{}/apt/update">;

/** Returns the state of a node's updates. It has no events, so it is polled. */
export const useUpdateStatus = (node: string): Live<UpdateStatus> =>
  useQuery({
    queryKey: ["update status", node],
    changedBy: [on.time],
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/updates`),
    refetchInterval: 3_000,
  });

/** Returns a node's updates. They are read again whenever `status` shows that they may have changed. */
export const useUpdates = (node: string, status: UpdateStatus): Live<Update[]> =>
  useQuery({
    queryKey: ["updates", node, status.refresh.attempted, status.installation?.upid, status.pending?.count],
    changedBy: NOTHING,
    queryFn: () => call("GET", `${nodePath(node)}/apt/update`),
  });

export const useChangelog = (node: string, { Package, Version }: Update): Live<string> =>
  useQuery({
    queryKey: ["changelog", node, Package, Version],
    changedBy: NOTHING,
    queryFn: () => call("GET", `${nodePath(node)}/apt/changelog`, { name: Package, version: Version }),
    staleTime: Infinity,
  });

export const refreshUpdates = (node: string): Promise<string> =>
  startTask("POST", `${nodePath(node)}/apt/update`);

export const installUpdates = (node: string): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/updates`);
