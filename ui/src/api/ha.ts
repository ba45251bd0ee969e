/** The requests for high availability (HA): its daemons, the guests that it manages, and its rules. */

import { useQuery } from "@tanstack/react-query";
import { call, type Parameters } from "./client";
import { callAndRefresh, liveData, POLL_MS, useLive } from "./live";
import { nodePath } from "./paths";
import type { Flag } from "./types";

/**
 * A row of GET /cluster/ha/status/current.
 * A daemon's state has no field of its own; it is part of the text `status`.
 */
export interface HaRow {
  type: "quorum" | "master" | "fencing" | "lrm" | "service";
  node?: string;
  status: string;
  quorate?: Flag | boolean;
  /** When the daemon last reported. Missing for an agent that does not report. */
  timestamp?: number;
  "armed-state"?: string;
  /**
   * The resource id of a guest, such as vm:100.
   * If `request_state` is missing, the guest is being removed from HA.
   */
  sid?: string;
  state?: string;
  request_state?: string;
  max_restart?: number;
  max_relocate?: number;
  comment?: string;
  /** A sentence that describes a problem. */
  "kvorum-trouble"?: string;
  /** A keyword for what the guest would lack on the other nodes, such as `replica`. */
  "kvorum-lacks"?: string;
  /** Set if the guest has failed over to a replica, and no other node has a complete replica yet. */
  "kvorum-failover"?: Failover;
  /** Set while the guest's node is unreachable and is being fenced. */
  "kvorum-fencing"?: Fencing;
  /** A keyword for what the guest is waiting for, and the remaining seconds if they are known. */
  "kvorum-waits"?: { cause: string; left?: number };
}

/**
 * The progress of fencing an unreachable node.
 * `silent` is the number of seconds since the node last reported.
 */
export interface Fencing {
  silent: number;
  /** The seconds until the node's guests can start elsewhere. Missing while this is unknown. */
  left?: number;
  /** Set if HA was not protecting the guest, so it may still be running on the unreachable node. */
  unprotected?: Flag;
}

/**
 * A guest's failover to a replica after `node` failed. The guest started from the restore point made at
 * `point` (in Unix seconds). The writes of the last `lost` seconds before the failure are gone.
 */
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
  /** In seconds. */
  max_replica_age?: number;
  max_restart?: number;
  max_relocate?: number;
  comment?: string;
}

/** A row of GET /cluster/ha/rules. */
export interface HaRule {
  rule: string;
  type: "node-affinity" | "resource-affinity";
  resources?: string;
  /** The nodes with optional priorities, such as n1:2,n2. */
  nodes?: string;
  strict?: Flag | boolean;
  affinity?: "positive" | "negative";
  disable?: Flag | boolean;
  comment?: string;
  /** Set if this row is really an HA group that is listed as a rule. The value is the group's name. */
  "kvorum-group"?: string;
  /** Why HA ignores the rule. */
  "kvorum-trouble"?: string;
}

/** What happens to a guest if its node fails: it starts on `target`, or stays off. */
export interface GuestFate {
  vmid: number;
  target?: string;
  /** Why the guest stays off, or what it would lack on its target. */
  cause?: string;
  /** The cause as an English sentence. */
  reason?: string;
  /** What the guest would lose on its target, and what is not known about that node. */
  remarks?: string[];
  /** The replica from which the guest would start. `behind` is the loss in seconds. */
  replica?: { behind: number; complete: Flag | boolean };
  /** Why the running guest would not migrate before a maintenance, as an English sentence. */
  immovable?: string;
}

/** What happens to a node's HA guests when the node shuts down or reboots cleanly. */
export type ShutdownOutcome = "recover" | "wait" | "move";

/** A row of GET /kvorum/cluster/ha/outlook: what would happen if a node failed. */
export interface NodeOutlook {
  node: string;
  /** Whether the other nodes keep quorum without this one. */
  quorate: Flag | boolean;
  guests: GuestFate[];
  shutdown: ShutdownOutcome;
  reboot: ShutdownOutcome;
  /** The other nodes that their watchdogs would reset. Kvorum 0.2 leaves the list out. */
  resets?: { node: string; guests: number[] }[];
}

export const useOutlook = () =>
  useLive<NodeOutlook[]>(["ha", "outlook"], "/kvorum/cluster/ha/outlook", {
    missing: NO_OUTLOOK,
    polled: true,
  });
const NO_OUTLOOK: NodeOutlook[] = [];

/**
 * The polling interval while a node is being fenced. The HA status must be polled, because it has no events.
 */
const FENCING_POLL_MS = 2_000;

export const readHaStatus = () => call<HaRow[]>("GET", "/cluster/ha/status/current");

export const useHaStatus = (enabled = true) =>
  useQuery({
    enabled,
    queryKey: ["ha", "status"],
    queryFn: readHaStatus,
    refetchInterval: ({ state }) =>
      state.data?.some((row) => row["kvorum-fencing"] ?? row["kvorum-waits"]?.cause === "away")
        ? FENCING_POLL_MS
        : POLL_MS,
  });

/**
 * Returns the HA resources.
 * They leave the cache as soon as no component uses them, so a form starts with current values.
 */
export const useHaResources = () =>
  useQuery({
    queryKey: ["ha", "resources"],
    queryFn: () => call<HaResource[]>("GET", "/cluster/ha/resources"),
    gcTime: 0,
  });

export const useHaRules = () =>
  useLive<HaRule[]>(["ha", "rules"], "/cluster/ha/rules", { missing: NO_RULES });
const NO_RULES: HaRule[] = [];

/** A row of GET /cluster/log. `time` is in Unix seconds. */
export interface LogEntry {
  id: string;
  time: number;
  msg: string;
}

/** Returns the newest entries of the cluster's log, where HA records failures. */
export const useClusterLog = (enabled: boolean) =>
  useQuery({
    queryKey: ["ha", "log"],
    queryFn: () => call<LogEntry[]>("GET", "/cluster/log", { max: 1000 }),
    enabled,
    refetchInterval: LOG_POLL_MS,
  });
const LOG_POLL_MS = 60_000;

/** Starts the HA services on some nodes, now and at every boot. Throws one error for all nodes that fail. */
export async function enableHaOn(nodes: readonly string[]): Promise<void> {
  const answers = await Promise.allSettled(
    nodes.map((node) => callAndRefresh("POST", `/kvorum${nodePath(node)}/ha/enable`)),
  );
  refreshAfterReport();
  const errors = answers.flatMap((answer, index) =>
    answer.status === "rejected" ? [`${nodes[index] ?? ""}: ${(answer.reason as Error).message}`] : [],
  );
  if (errors.length > 0) throw new Error(errors.join("\n"));
}

function refreshAfterReport(): void {
  setTimeout(() => void liveData.invalidateQueries({ queryKey: ["ha"] }), REPORT_MS);
}
/** Roughly how long the HA services need for their next report, which no event announces. */
const REPORT_MS = 3_000;

/** Begins or ends a node's maintenance, during which HA keeps its guests on other nodes. */
export async function setMaintenance(node: string, enable: boolean): Promise<void> {
  await callAndRefresh("POST", "/kvorum/cluster/ha/maintenance", { node, enable: enable ? 1 : 0 });
  refreshAfterReport();
}

/** Adds a guest to HA. Returns the server's warnings about what limits HA for this guest. */
export async function addResource(sid: string, settings: Parameters): Promise<readonly string[]> {
  const answer = await callAndRefresh<{ warnings: string[] } | null>("POST", "/cluster/ha/resources", {
    sid,
    ...settings,
  });
  return answer?.warnings ?? [];
}

export const changeResource = (sid: string, settings: Parameters): Promise<null> =>
  callAndRefresh("PUT", resourcePath(sid), settings);
/** Confirms that an unreachable node is powered off, so that HA can start its guests elsewhere. */
export const confirmOff = (node: string): Promise<null> =>
  callAndRefresh("POST", "/kvorum/cluster/ha/fence-confirm", { node });
export const removeResource = (sid: string): Promise<null> => callAndRefresh("DELETE", resourcePath(sid));

export const addRule = (rule: string, settings: Parameters): Promise<null> =>
  callAndRefresh("POST", "/cluster/ha/rules", { rule, ...settings });
export const changeRule = (rule: string, settings: Parameters): Promise<null> =>
  callAndRefresh("PUT", rulePath(rule), settings);
export const removeRule = (rule: string): Promise<null> => callAndRefresh("DELETE", rulePath(rule));

export const rulePath = (rule: string): string => `/cluster/ha/rules/${rule}`;
export const resourcePath = (sid: string): string => `/cluster/ha/resources/${encodeURIComponent(sid)}`;
