/** The requests that read a node's network configuration, change it, and apply the pending changes. */

import type { AnswerBody, Having, Row } from "./answers";
import { call, readAnswer, type Parameters } from "./client";
import { callAndRefresh, refreshAll } from "./live";
import { nodePath, taskPath } from "./paths";
import { useQuery, type Live } from "./query";
import { on } from "./topics";

export type InterfaceRow = Having<Row<"/nodes/{}/network">, "iface" | "type">;

export type NetworkAnswer = AnswerBody<"/nodes/{}/network">;

const networkPath = (node: string) => `${nodePath(node)}/network` as const;

/**
 * Returns a node's interfaces.
 * They have no events, so they are polled, and reloaded after each change on this page.
 */
export const useInterfaces = (node: string): Live<NetworkAnswer> =>
  useQuery({
    queryKey: ["interfaces", node],
    changedBy: [on.taskEnd, on.time],
    queryFn: () => readAnswer(networkPath(node)),
    refetchInterval: 15_000,
  });

export async function makeInterface(node: string, settings: Parameters): Promise<void> {
  await callAndRefresh("POST", networkPath(node), settings);
}

export async function changeInterface(node: string, iface: string, settings: Parameters): Promise<void> {
  await callAndRefresh("PUT", `${networkPath(node)}/${encodeURIComponent(iface)}`, settings);
}

export async function removeInterface(node: string, iface: string): Promise<void> {
  await callAndRefresh("DELETE", `${networkPath(node)}/${encodeURIComponent(iface)}`);
}

/** Discards the pending changes. */
export async function revertNetwork(node: string): Promise<void> {
  await callAndRefresh("DELETE", networkPath(node));
}

/**
 * Applies the pending changes, and returns the task's UPID.
 * The node reverts them unless `confirmNetwork` follows.
 */
export async function applyNetwork(node: string): Promise<string> {
  return call("PUT", networkPath(node));
}

const CONFIRM_INTERVAL_MS = 2_000;
/**
 * How long `confirmNetwork` keeps trying.
 * It is longer than the node needs to time out and restore its old configuration.
 */
const GIVE_UP_MS = 200_000;

/**
 * Repeatedly tells the node that this page can still reach it, until the task has ended.
 * Returns the task's exit status.
 *
 * Failed requests are ignored, because the node may be unreachable for a while. Throws after `GIVE_UP_MS`.
 */
export async function confirmNetwork(node: string, upid: string): Promise<string> {
  const deadline = Date.now() + GIVE_UP_MS;
  while (Date.now() < deadline) {
    try {
      const task = await call("GET", `${taskPath(node, upid)}/status`);
      if (task.status === "stopped") {
        void refreshAll();
        return task.exitstatus ?? "";
      }
      await call("POST", `/kvorum${networkPath(node)}/confirm`);
    } catch {
      // The node is unreachable at the moment, or has already made the new configuration permanent.
    }
    await new Promise((resolve) => setTimeout(resolve, CONFIRM_INTERVAL_MS));
  }
  throw new Error("");
}
