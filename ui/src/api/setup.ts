/** The requests of a server's setup: its proposal, the address of its name, and its first storage. */

import type { Answer } from "./answers";
import type { Parameters } from "./client";
import { callAndRefresh, startTask, useLive } from "./live";
import { nodePath } from "./paths";
import { on } from "./topics";

export type Proposal = NonNullable<Answer<"/kvorum/nodes/{}/setup">["proposal"]>;
export type Source = Proposal["sources"][number];

/** Returns what `pvenode setup` proposes. Only root may ask. It has no events, so poll it while it changes. */
export const useProposal = (node: string, { enabled, polled }: { enabled: boolean; polled: boolean }) =>
  useLive(["setup", node], `/kvorum${nodePath(node)}/setup`, polled ? [on.taskEnd, on.time] : [on.taskEnd], {
    missing: null,
    enabled,
  }).data?.proposal;

export const setOwnAddress = (node: string, settings: Parameters) =>
  callAndRefresh("POST", `/kvorum${nodePath(node)}/setup/address`, settings);

export const makeFirstStorage = (node: string, settings: Parameters): Promise<string> =>
  startTask("POST", `/kvorum${nodePath(node)}/setup/storage`, settings);
