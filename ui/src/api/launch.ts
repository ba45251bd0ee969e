/** The requests that launch a VM from a cloud image. */

import { useQuery } from "@tanstack/react-query";
import { call } from "./client";
import { startTask } from "./live";
import { nodePath } from "./paths";

/** Returns the images of the catalogue. */
export const useVmImages = (node: string) =>
  useQuery({
    queryKey: ["vm images", node],
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/vm-images`),
  });

/** Returns the sizes and the defaults, and the addresses that the user's launches have found. */
export const useLaunches = (node: string, after = "") =>
  useQuery({
    queryKey: ["launches", node, after],
    queryFn: () => call("GET", `/kvorum${nodePath(node)}/launch`),
  });

export const launchVm = (node: string, parameters: Readonly<Record<string, string>>): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/launch`, parameters);
