/** The requests that let a node sleep, and that wake it. */

import { callAndRefresh, useLive } from "./live";
import { nodePath } from "./paths";
import type { Answer } from "./answers";
import { on, QUORUM } from "./topics";

export type SleepPlan = Answer<"/kvorum/nodes/{}/sleep">;
export type SleepRemark = SleepPlan["notes"][number];

export const useSleepPlan = (node: string) =>
  useLive(["sleep", node], `/kvorum${nodePath(node)}/sleep`, [
    ...QUORUM,
    on.taskEnd,
    on.file(`nodes/${node}/`),
  ]);

export interface SleepRequest {
  /** A schedule, or "never". */
  wake: string;
  test: boolean;
  secondVote: boolean;
  /** The MAC address of the card that wakes the node, if the node knows no way itself. */
  card: string | undefined;
}

/** Starts the task that switches a node off, and returns the task's UPID. */
export const sleepNode = (node: string, { wake, test, secondVote, card }: SleepRequest): Promise<string> =>
  callAndRefresh("POST", `/kvorum${nodePath(node)}/sleep`, {
    wake,
    test: Number(test),
    "second-vote": Number(secondVote),
    wakeonlan: card,
  });

/** Sends the wake-on-LAN packet. */
export const wakeNode = (node: string) => callAndRefresh("POST", `${nodePath(node)}/wakeonlan`);

/** Records that an offline node is off on purpose. Returns the task's UPID. */
export const leaveOff = (node: string): Promise<string> =>
  callAndRefresh("POST", `/kvorum${nodePath(node)}/sleep`, { wake: "never" });
