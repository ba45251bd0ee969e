/** The requests for the list of problems, and for the remedies that no other view offers. */

import { callAndRefresh, useLive } from "./live";
import { nodePath } from "./paths";

export type Severity = "error" | "warning" | "notice";

/** A row of GET /cluster/problems. */
export interface Problem {
  code: string;
  severity: Severity;
  object: { type: "cluster" | "node" | "storage" | "guest"; id: string };
  /** The nodes on which the problem shows. */
  nodes: string[];
  message: string;
  remedy: string;
  /** The names and numbers in the two sentences. */
  values: Record<string, string | number>;
}

/** Returns the server's list. It is polled, because problems have no events. */
export const useProblemRows = () =>
  useLive<Problem[] | null>(["problems"], "/cluster/problems", { missing: null, polled: true });

/** Repeats the checks of the node that serves the page. */
export async function checkProblems(): Promise<void> {
  await callAndRefresh("POST", "/cluster/problems");
}

/** Creates a bridge on a node's network card, and applies it. Returns the task's UPID. */
export const createBridge = (node: string): Promise<string> =>
  callAndRefresh("POST", `/kvorum${nodePath(node)}/network/bridge`);
