/** The requests that launch a VM from a cloud image, and that recognize ISO images. */

import { storagesFor } from "../hardware/disk";
import type { Answer, Row } from "./answers";
import { call } from "./client";
import { useStorages } from "./guest";
import { startTask } from "./live";
import { nodePath, storagePath } from "./paths";
import { useQueries, useQuery } from "./query";
import { NOTHING, on } from "./topics";

export type Iso = Row<"/kvorum/nodes/{}/storage/{}/isos">;
export type Size = Answer<"/kvorum/nodes/{}/launch">["sizes"][number];

const listIsos = (node: string, storage: string): Promise<Iso[]> =>
  call("GET", `/kvorum${storagePath(node, storage)}/isos`);

/** Returns a node's storages for ISO images, and the images with their systems. */
export function useIsos(node: string) {
  const storages = storagesFor(useStorages(node).data, "iso").map(({ storage }) => storage);
  const answers = useQueries({
    queries: storages.map((storage) => ({
      queryKey: ["volumes", node, storage, "systems"],
      changedBy: [on.taskEnd, on.storages],
      queryFn: () => listIsos(node, storage),
    })),
  });
  const isos = answers.flatMap(({ data }) => data ?? []);
  const isPending = answers.some((answer) => answer.isPending);
  return { storages, isos, isPending, error: answers.find(({ error }) => error)?.error };
}

/** Returns the images of the catalogue. */
export const useVmImages = (node: string) =>
  useQuery({
    queryKey: ["vm images", node],
    changedBy: [on.file("vm-images.cfg"), on.taskEnd],
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/vm-images`),
  });

/** Returns the sizes and the defaults, and the addresses that the user's launches have found. */
export const useLaunches = (node: string, after = "") =>
  useQuery({
    queryKey: ["launches", node, after],
    changedBy: NOTHING,
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/launch`),
  });

export const launchVm = (node: string, parameters: Readonly<Record<string, string>>): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/launch`, parameters);
