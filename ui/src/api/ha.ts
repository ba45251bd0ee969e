/** The requests for high availability (HA): its daemons, the guests that it manages, and its rules. */

import type { Having, Item, Row } from "./answers";
import { call, joinErrors, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { nodePath } from "./paths";
import { outdate, POLL_MS, useQuery, type Live } from "./query";
import { on, ONE_LOOK } from "./topics";
import { isNews, readWarnings, type Warning } from "./warnings";

/** A row of GET /cluster/ha/status/current. */
export type HaRow = Having<Row<"/cluster/ha/status/current">, "type" | "status">;

/**
 * The progress of fencing an unreachable node.
 * `silent` is the number of seconds since the node last reported.
 */
export type Fencing = NonNullable<HaRow["kvorum-fencing"]>;

/**
 * A guest's failover to a replica after a failure on `node`. The guest started from the restore point made
 * at `point` (in Unix seconds). The writes of the last `lost` seconds before the failure are gone.
 */
export type Failover = NonNullable<HaRow["kvorum-failover"]>;

export type HaResource = Having<Row<"/cluster/ha/resources">, "sid" | "state">;

export type HaRule = Row<"/cluster/ha/rules">;

/** What happens to a guest if its node fails: it starts on `target`, or stays off. */
export type GuestFate = Item<NodeOutlook["guests"]>;

/** What happens to a node's HA guests when the node shuts down or reboots cleanly. */
export type ShutdownOutcome = NodeOutlook["shutdown"];

/** A row of GET /kvorum/cluster/ha/outlook: what would happen if a node failed. */
export type NodeOutlook = Having<
  Row<"/kvorum/cluster/ha/outlook">,
  "node" | "quorate" | "guests" | "shutdown" | "reboot"
>;

export const useOutlook = (): Live<NodeOutlook[]> =>
  useLive(["ha", "outlook"], "/kvorum/cluster/ha/outlook", [...HA, on.problems, on.time], {
    missing: NO_OUTLOOK,
  });
const HA = [on.file("ha/"), on.members, on.votes] as const;
const NO_OUTLOOK: never[] = [];

/**
 * The polling interval while a node is being fenced. The HA status must be polled, because it has no events.
 */
const FENCING_POLL_MS = 2_000;

export const readHaStatus = () => call("GET", "/cluster/ha/status/current");

export const useHaStatus = (enabled = true) =>
  useQuery({
    enabled,
    queryKey: ["ha", "status"],
    changedBy: [...HA, on.time],
    queryFn: readHaStatus,
    refetchInterval: ({ state }) =>
      state.data?.some((row) => row["kvorum-fencing"] ?? row["kvorum-waits"]?.cause === "away")
        ? FENCING_POLL_MS
        : POLL_MS,
  });

/**
 * Returns the HA resources.
 * Each new component reads them again, and they leave the cache with the last one. So a form's values are
 * current.
 */
export const useHaResources = () =>
  useQuery({
    queryKey: ["ha", "resources"],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", "/cluster/ha/resources"),
    gcTime: 0,
    staleTime: 0,
  });

export const useHaRules = () =>
  useLive(["ha", "rules"], "/cluster/ha/rules", [on.file("ha/")], { missing: NO_RULES });
const NO_RULES: HaRule[] = [];

/** A row of GET /cluster/log. `time` is in Unix seconds. */
export type LogEntry = Having<Row<"/cluster/log">, "id" | "time" | "msg">;

export type PastFailure = Row<"/kvorum/cluster/failures">;

/** Returns the newest entries in the history of failures: all of them, or those about one guest. */
export const useFailures = (vmid: number | undefined, enabled: boolean) =>
  useQuery({
    queryKey: ["failures", vmid],
    changedBy: [on.file("failures.jsonl"), on.time],
    queryFn: () => call("GET", "/kvorum/cluster/failures", { vmid }),
    enabled,
    refetchInterval: FAILURES_POLL_MS,
  });
/** Events announce new entries. Polling is for a page that gets no events. */
const FAILURES_POLL_MS = 60_000;

/** A guest whose node has failed. While its `node` is still the `source`, it waits there. */
export type Rescue = Row<"/kvorum/cluster/rescues">;

/** Returns what has become of the guests of failed nodes. Replicas have no events, so it is polled. */
export const useRescues = (enabled: boolean): readonly Rescue[] =>
  useLive(["ha", "rescues"], "/kvorum/cluster/rescues", [...HA, on.time], { missing: null, enabled }).data ??
  [];

/** Starts the HA services on some nodes, now and at every boot. Throws one error for all nodes that fail. */
export async function enableHaOn(nodes: readonly string[]): Promise<void> {
  const answers = await Promise.allSettled(
    nodes.map((node) => callAndRefresh("POST", `/kvorum${nodePath(node)}/ha/enable`)),
  );
  refreshAfterReport();
  const errors = answers.flatMap((answer, index) =>
    answer.status === "rejected" ? [[nodes[index] ?? "", answer.reason as Error] as const] : [],
  );
  if (errors.length > 0) throw joinErrors(errors);
}

function refreshAfterReport(): void {
  setTimeout(() => void outdate({ queryKey: ["ha"] }), REPORT_MS);
}
/** Roughly how long the HA services need for their next report, which no event announces. */
const REPORT_MS = 3_000;

/** Arms HA again after it was disarmed. */
export async function armHa(): Promise<void> {
  await callAndRefresh("POST", "/cluster/ha/status/arm-ha");
  refreshAfterReport();
}

/** Begins or ends a node's maintenance, during which HA keeps its guests on other nodes. */
export async function setMaintenance(node: string, enable: boolean): Promise<void> {
  await callAndRefresh("POST", "/kvorum/cluster/ha/maintenance", { node, enable: enable ? 1 : 0 });
  refreshAfterReport();
}

/** Adds a guest to HA. Returns the server's warnings about what limits HA for this guest. */
export async function addResource(sid: string, settings: Parameters): Promise<Warning[]> {
  const answer = await callAndRefresh("POST", "/cluster/ha/resources", {
    sid,
    ...settings,
  });
  return (await readWarnings(answer ?? {})).filter(isNews);
}

export const changeResource = (sid: string, settings: Parameters) =>
  callAndRefresh("PUT", resourcePath(sid), settings);
/** Confirms that an unreachable node is powered off, so that HA can start its guests elsewhere. */
export const confirmOff = (node: string) =>
  callAndRefresh("POST", "/kvorum/cluster/ha/fence-confirm", { node });
export const removeResource = (sid: string) => callAndRefresh("DELETE", resourcePath(sid));

export const addRule = (rule: string, settings: Parameters) =>
  callAndRefresh("POST", "/cluster/ha/rules", { rule, ...settings });
export const changeRule = (rule: string, settings: Parameters) =>
  callAndRefresh("PUT", rulePath(rule), settings);
export const removeRule = (rule: string) => callAndRefresh("DELETE", rulePath(rule));

export const rulePath = (rule: string) => `/cluster/ha/rules/${rule}` as const;
export const resourcePath = (sid: string) => `/cluster/ha/resources/${encodeURIComponent(sid)}` as const;
