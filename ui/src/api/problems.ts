/** The requests for the list of problems, and for the remedies that no other view offers. */

import type { Row } from "./answers";
import { callAndRefresh, useLive } from "./live";
import { nodePath } from "./paths";
import { on } from "./topics";

export type Severity = Problem["severity"];

export type Problem = Row<"/cluster/problems">;

export const useProblemRows = () =>
  useLive(["problems"], "/cluster/problems", [on.problems], { missing: null });

/** Repeats the checks of the node that serves the page. */
export async function checkProblems(): Promise<void> {
  await callAndRefresh("POST", "/cluster/problems");
}

/** Creates a bridge on a node's network card, and applies it. Returns the task's UPID. */
export const createBridge = (node: string): Promise<string> =>
  callAndRefresh("POST", `/kvorum${nodePath(node)}/network/bridge`);

/** Closes all that an upgrade or a move has left open. */
export async function closeOpenings(): Promise<void> {
  await callAndRefresh("POST", "/kvorum/cluster/openings", {});
}

/** Says for the whole cluster that the user knows about the problems of a group, or takes that back. */
export async function acknowledge(problem: string, undo: boolean): Promise<void> {
  await callAndRefresh("PUT", "/kvorum/cluster/problems/acknowledgement", { problem, undo: undo ? 1 : 0 });
}
