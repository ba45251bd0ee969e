/** The requests that list a node's disks, read their health, and change them. */

import type { Answer, Row } from "./answers";
import { call, type Parameters } from "./client";
import { startTask } from "./live";
import { nodePath } from "./paths";
import { useQuery, type Live } from "./query";
import { on, ONE_LOOK } from "./topics";

export type Disk = Row<"/nodes/{}/disks/list">;
export type Layout = "directory" | "lvmthin" | "lvm" | "zfs";

/** Returns a node's disks and partitions. They have no events, so they are polled. */
export const useDisks = (node: string): Live<Disk[]> =>
  useQuery({
    queryKey: ["disks", node],
    changedBy: [on.time],
    queryFn: () => call("GET", `${nodePath(node)}/disks/list`, { "include-partitions": 1 }),
    refetchInterval: 5_000,
  });

export const useSmart = (node: string, disk: string): Live<Answer<"/nodes/{}/disks/smart">> =>
  useQuery({
    queryKey: ["smart", node, disk],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", `${nodePath(node)}/disks/smart`, { disk }),
  });

export const wipeDisk = (node: string, settings: Parameters): Promise<string> =>
  startTask("PUT", `${nodePath(node)}/disks/wipedisk`, settings);

export const makeOnDisks = (node: string, layout: Layout, settings: Parameters): Promise<string> =>
  startTask("POST", `${nodePath(node)}/disks/${layout}`, settings);
