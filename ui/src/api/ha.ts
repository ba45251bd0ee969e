/** What the page asks and changes of high availability: its daemons, the guests it manages, its rules. */

import { useQuery } from "@tanstack/react-query";
import { call, type Parameters, type Verb } from "./client";
import { refreshAll, UNTOLD_MS, useLive } from "./live";
import type { Flag } from "./types";

/** A row of GET /cluster/ha/status/current. What its daemons say of themselves stands in `status` alone. */
export interface HaRow {
  type: "quorum" | "master" | "fencing" | "lrm" | "service";
  node?: string;
  status: string;
  quorate?: Flag | boolean;
  /** when a daemon last reported; absent for an agent that does not */
  timestamp?: number;
  "armed-state"?: string;
  /** of a guest under HA, such as vm:100; without a requested state it is on its way out */
  sid?: string;
  state?: string;
  request_state?: string;
  max_restart?: number;
  max_relocate?: number;
  comment?: string;
  /** what is wrong, in a sentence */
  "kvorum-trouble"?: string;
  /** what a guest lacks on the other nodes, in a word */
  "kvorum-lacks"?: string;
  /** the guest went on from a replica, and no other node has a complete one yet */
  "kvorum-failover"?: Failover;
  /** its node is lost */
  "kvorum-fencing"?: Fencing;
  /** what it waits for, in a word, and for how many seconds if that is known */
  "kvorum-waits"?: { cause: string; left?: number };
}

/** The seconds since a lost node was last heard, and those until its guests can start elsewhere. */
export interface Fencing {
  silent: number;
  /** absent while it is not known */
  left?: number;
  /** HA did not protect the guest, so it may still run there */
  unprotected?: Flag;
}

/** How a guest went on when `node` failed: from the restore point of `point`, which lacks the last `lost` seconds. */
export interface Failover {
  node: string;
  point: number;
  lost: number;
}

/** A row of GET /cluster/ha/resources. */
export interface HaResource {
  sid: string;
  state: string;
  group?: string;
  max_restart?: number;
  max_relocate?: number;
  comment?: string;
}

/** A row of GET /cluster/ha/rules. */
export interface HaRule {
  rule: string;
  type: "node-affinity" | "resource-affinity";
  resources?: string;
  /** with priorities, such as n1:2,n2 */
  nodes?: string;
  strict?: Flag | boolean;
  affinity?: "positive" | "negative";
  disable?: Flag | boolean;
  comment?: string;
  /** the HA group that it stands for */
  "kvorum-group"?: string;
  /** why HA can't obey it */
  "kvorum-trouble"?: string;
}

/** What happens to a guest if its node fails: it starts on `target`, or stays off. */
export interface GuestFate {
  vmid: number;
  target?: string;
  /** why it stays off, or what it lacks on its target */
  cause?: string;
}

/** What becomes of a node's HA guests when it goes off in order. */
export type Then = "recover" | "wait" | "move";

/** A row of GET /kvorum/cluster/ha/outlook: what the loss of a node means. */
export interface NodeOutlook {
  node: string;
  /** the other nodes have a majority of the votes without it */
  quorate: Flag | boolean;
  guests: GuestFate[];
  shutdown: Then;
  reboot: Then;
}

export const useOutlook = () =>
  useLive<NodeOutlook[]>(["ha", "outlook"], "/kvorum/cluster/ha/outlook", { missing: NO_OUTLOOK, untold: true });
const NO_OUTLOOK: NodeOutlook[] = [];

/** No event tells of the daemons' reports. */
const FENCING_MS = 2_000;

export const useHaStatus = () =>
  useQuery({
    queryKey: ["ha", "status"],
    queryFn: () => call<HaRow[]>("GET", "/cluster/ha/status/current"),
    refetchInterval: ({ state }) => (state.data?.some((row) => row["kvorum-fencing"]) ? FENCING_MS : UNTOLD_MS),
  });

/** Forgotten once nothing shows it: a form begins with what is configured now. */
export const useHaResources = () =>
  useQuery({
    queryKey: ["ha", "resources"],
    queryFn: () => call<HaResource[]>("GET", "/cluster/ha/resources"),
    gcTime: 0,
  });

export const useHaRules = () => useLive<HaRule[]>(["ha", "rules"], "/cluster/ha/rules");

/** Has HA manage a guest; what limits HA for it, a sentence each. */
export async function addResource(sid: string, wanted: Parameters): Promise<readonly string[]> {
  const answer = await change<{ warnings: string[] } | null>("POST", "/cluster/ha/resources", { sid, ...wanted });
  return answer?.warnings ?? [];
}

export const changeResource = (sid: string, wanted: Parameters): Promise<null> => change("PUT", resourcePath(sid), wanted);
/** Says that a lost node is off. */
export const confirmOff = (node: string): Promise<null> => change("POST", "/kvorum/cluster/ha/fence-confirm", { node });
export const removeResource = (sid: string): Promise<null> => change("DELETE", resourcePath(sid));

export const addRule = (rule: string, wanted: Parameters): Promise<null> => change("POST", "/cluster/ha/rules", { rule, ...wanted });
export const changeRule = (rule: string, wanted: Parameters): Promise<null> => change("PUT", rulePath(rule), wanted);
export const removeRule = (rule: string): Promise<null> => change("DELETE", rulePath(rule));

async function change<T>(verb: Verb, path: string, wanted: Parameters = {}): Promise<T> {
  const answer = await call<T>(verb, path, wanted);
  void refreshAll();
  return answer;
}

export const rulePath = (rule: string): string => `/cluster/ha/rules/${rule}`;
export const resourcePath = (sid: string): string => `/cluster/ha/resources/${encodeURIComponent(sid)}`;
