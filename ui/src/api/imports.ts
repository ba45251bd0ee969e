/** The requests that import VMs from VMware, and move them to virtio. */

import type { Answer, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, startTask, useLive } from "./live";
import { vmPath, nodePath } from "./paths";
import { useQueries } from "./query";
import { on, ONE_LOOK } from "./topics";

export type ImportPlan = Answer<"/kvorum/nodes/{}/import-plan">;
export type InterruptedImport = Row<"/kvorum/nodes/{}/imports">;

/** Returns the plan of each source. The host is asked once for each dialog, and not at every refresh. */
export const usePlans = (node: string, sources: readonly string[]) =>
  useQueries({
    queries: sources.map((source) => ({
      queryKey: ["import plan", node, source],
      changedBy: ONE_LOOK,
      queryFn: () => call("GET", `/kvorum${nodePath(node)}/import-plan`, { source }),
      staleTime: "static" as const,
      gcTime: 0,
    })),
  });

export const useInterruptedImports = (node: string) =>
  useLive(["volumes", node, "interrupted imports"], `/kvorum${nodePath(node)}/imports`, [on.taskEnd], {
    missing: [],
  });

export async function importVm(node: string, vmid: number, parameters: Parameters): Promise<string> {
  return startTask("POST", `/kvorum${vmPath(node, vmid)}/import`, parameters);
}

export async function discardImport(node: string, source: string): Promise<string> {
  return startTask("DELETE", `/kvorum${nodePath(node)}/imports`, { source });
}

export async function moveToVirtio(node: string, vmid: number, parameters: Parameters): Promise<void> {
  await callAndRefresh("POST", `/kvorum${vmPath(node, vmid)}/virtio`, parameters);
}
