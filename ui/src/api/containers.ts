/** The requests for container templates and OCI images, for a container's devices, and for its log. */

import { useQuery, useQueryClient } from "@tanstack/react-query";
import type { Row } from "./answers";
import { call } from "./client";
import { startTask, useLive } from "./live";
import { nodePath, storagePath, taskPath } from "./paths";

export type CatalogueRow = Row<"/nodes/{}/aplinfo">;

const TASK_POLL_MS = 500;
const LOG_POLL_MS = 1000;
const LOG_CHARACTERS = 512 * 1024;

/** Returns the templates that a node can download. The node may have to ask its image server. */
export const useCatalogue = (node: string, enabled = true) =>
  useQuery({
    queryKey: ["catalogue", node],
    queryFn: () => call("GET", `${nodePath(node)}/aplinfo`),
    enabled,
  });

export const downloadTemplate = (node: string, storage: string, template: string): Promise<string> =>
  startTask("POST", `${nodePath(node)}/aplinfo`, { storage, template });

export const listTags = (node: string, reference: string): Promise<string[]> =>
  call("GET", `${nodePath(node)}/query-oci-repo-tags`, { reference });

export const pullImage = (
  node: string,
  storage: string,
  reference: string,
  replace: boolean,
): Promise<string> =>
  startTask("POST", `${storagePath(node, storage)}/oci-registry-pull`, {
    reference,
    replace: replace ? 1 : undefined,
  });

export const updateImage = (
  node: string,
  vmid: number,
  values: Readonly<Record<string, string>>,
): Promise<string> => startTask("POST", `/kvorum${nodePath(node)}/lxc/${vmid}/update-image`, values);

export const revertImage = (node: string, vmid: number, volume: string): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/lxc/${vmid}/revert-image`, { volume });

/** Returns the paths of the node's devices that containers commonly get. */
export const useContainerDevices = (node: string) =>
  useLive(["container devices", node], `/kvorum${nodePath(node)}/container-devices`, { missing: [] });

/** Waits for the end of a task, and throws its error. Returns false at once if `isWanted` says so. */
export async function succeeds(node: string, upid: string, isWanted: () => boolean): Promise<boolean> {
  while (isWanted()) {
    const { status, exitstatus = "" } = await call("GET", `${taskPath(node, upid)}/status`);
    if (status !== "running" && !/^(OK|WARNINGS)/.test(exitstatus)) throw new Error(exitstatus);
    if (status !== "running") return isWanted();
    await new Promise((resolve) => setTimeout(resolve, TASK_POLL_MS));
  }
  return false;
}

/** Returns the end of a container's output. Each request gets only what is new. */
export function useConsoleLog({ node, vmid }: { node: string; vmid: number }) {
  const client = useQueryClient();
  const queryKey = ["console log", node, vmid];
  return useQuery({
    queryKey,
    queryFn: async () => {
      const known = client.getQueryData<{ text: string; cursor: string }>(queryKey);
      const next = await call(
        "GET",
        `/kvorum${nodePath(node)}/lxc/${vmid}/log`,
        known ? { cursor: known.cursor } : {},
      );
      const before = known && !next.gap ? known.text : "";
      return { text: (before + next.text).slice(-LOG_CHARACTERS), cursor: next.cursor };
    },
    refetchInterval: LOG_POLL_MS,
    gcTime: 0,
  });
}
