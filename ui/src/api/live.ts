/**
 * Provides the cluster's data to the page, and keeps it up to date. Events from the server (`stream.ts`)
 * update the cached answers. If an event only says that something has changed, the page requests the answers
 * again that have declared its topic (`topics.ts`). Without an event stream, the page polls every few seconds.
 */

import type { Answer, Known } from "./answers";
import { applyMembership, applyResources, applyTasks, readChange, type Change } from "./changes";
import { ApiError, call, type Parameters, type Verb } from "./client";
import { pollMs } from "./feed";
import { HeldFigures } from "./figures";
import { guestPath, nodePath, type GuestPath, type GuestPlace } from "./paths";
import {
  GUEST_RETRIES,
  isPolled,
  liveData,
  outdate,
  outdateBy,
  POLL_MS,
  readQuery,
  useQuery,
  type Live,
} from "./query";
import { expectNewKeys } from "./session";
import type { ServerEvent } from "./sse";
import { listen, useFeed } from "./stream";
import { NOTHING, on, QUORUM, topicsOf, type ChangedBy } from "./topics";
import type { ClusterStatusRow, GuestConfig, GuestStatus, Resource, TaskRow } from "./types";

/**
 * The polling interval for an API method that this server doesn't have.
 * The method may appear when the node joins a cluster.
 */
const UNAVAILABLE_POLL_MS = 30_000;
/** The polling interval for a node's load average and swap usage, which are not part of any event. */
const NODE_STATUS_MS = 10_000;
const BACKUP_POLL_MS = 2_000;
/** How long new statistics wait before they are drawn. */
const FIGURES_MS = 1000;
export const REALMS_KEY = "realms";

/** Waits until an answer that has just been outdated is back, even if no view shows it now. */
export async function reread(queryKey: readonly unknown[]): Promise<void> {
  // An event may replace the request that is awaited.
  for (let tries = 0; tries < GUEST_RETRIES; tries += 1) {
    const state = liveData.getQueryState(queryKey);
    if (!state?.isInvalidated || state.status === "error") return;
    await liveData.refetchQueries({ queryKey }, { cancelRefetch: false });
  }
}

/** Keeps all data up to date until the returned function is called. */
export function keepFresh(): () => void {
  return listen({ events: applyEvents, refetch: () => void refreshAll(), retry: retryFailed });
}

/** Requests all visible data again, after a change or when events may have been missed. */
export async function refreshAll(): Promise<void> {
  await outdate({ predicate: (query) => query.queryKey[0] !== REALMS_KEY });
}

/** Sends a request that changes something, and returns its answer. Refreshes all data after a success. */
export async function callAndRefresh<V extends Verb, Path extends string>(
  verb: V,
  path: Known<Path, V>,
  parameters: Parameters = {},
): Promise<Answer<Path, V>> {
  const answer = call<V, Path>(verb, path, parameters);
  await answer;
  void refreshAll();
  return answer;
}

/**
 * Like `callAndRefresh`, but refreshes after a refusal, too.
 * The cause may be a change that the page does not show yet.
 */
export function startTask<V extends Verb, Path extends string>(
  verb: V,
  path: Known<Path, V>,
  parameters: Parameters = {},
): Promise<Answer<Path, V>> {
  return call<V, Path>(verb, path, parameters).finally(() => void refreshAll());
}

function retryFailed(): void {
  void outdate({ predicate: (query) => query.state.status === "error" });
}

/**
 * Removes the previous user's data from the cache.
 * The list of realms stays, because it is public and the login needs it.
 */
export function forgetAll(): void {
  liveData.removeQueries({ predicate: (query) => query.queryKey[0] !== REALMS_KEY });
}

/** Returns the rows of /cluster/status. The list is empty for users who may not see the cluster. */
export const useClusterStatus = () =>
  useEventList<ClusterStatusRow>("status", () => call("GET", "/cluster/status"), applyMembership, {
    changedBy: [on.members, on.file("corosync.conf")],
    forbidden: NO_STATUS_ROWS,
  });
export const useResources = () =>
  useEventList<Resource>("resources", () => call("GET", "/cluster/resources"), applyResources);
export const useTasks = () => useEventList<TaskRow>("tasks", () => call("GET", "/cluster/tasks"), applyTasks);
export const useConfiguredNodes = () =>
  useLive(["votes"], "/cluster/config/nodes", [on.members, on.file("corosync.conf")], { missing: NO_NODES });
/** Corosync loads a new corosync.conf late and without an event, but the task that has changed it waits. */
export const useQuorum = () =>
  useLive(["quorum"], "/kvorum/quorum", [...QUORUM, on.problems, on.taskEnd], { missing: null });

/** Returns the state of the links and clocks. */
export const useLinks = () =>
  useQuery({
    queryKey: ["links"],
    changedBy: [on.members, on.problems, on.time],
    queryFn: () => call("GET", "/kvorum/links"),
  });

export const useNodeStatus = (node: string) =>
  useLive(["node", node], `${nodePath(node)}/status`, [on.members]);

/** Returns a guest's status. A backup's progress has no events, so it is polled. */
export const useGuestStatus = (guest: GuestPlace & { lock?: string | undefined }, enabled: boolean) =>
  useGuest<GuestStatus>(
    "guest",
    guest,
    (path) => call("GET", `${path}/status/current`),
    enabled,
    guest.lock === "backup" ? BACKUP_POLL_MS : undefined,
  );

export const useGuestConfig = (guest: GuestPlace, enabled = true) =>
  useGuest("config", guest, readConfig, enabled);

/**
 * Requests a guest's settings before its view is drawn. Otherwise they would be requested last, after all
 * that the view's panels want, and the browser would hold them back.
 */
export function prefetchGuest(guest: GuestPlace): void {
  const queryKey = ["config", guest.vmid, guest.node];
  readQuery({
    queryKey,
    changedBy: ofGuest(guest.vmid),
    queryFn: () => readConfig(guestPath(guest)),
    ...RETRY_ELSEWHERE,
  }).catch(() => undefined); // The view shows the error.
}

/** Returns a guest's settings. A container's raw lines become settings too, with a line for each value. */
export async function readConfig(path: GuestPath): Promise<GuestConfig> {
  const answer: Record<string, unknown> = await call("GET", `${path}/config`);
  const { lxc = [], ...settings } = answer;
  const config = settings as GuestConfig;
  for (const [key = "", value = ""] of lxc as string[][])
    config[key] =
      key in config
        ? `${String(config[key])}
${value}`
        : value;
  return config;
}

export const useMigrationCheck = (guest: GuestPlace) =>
  useLive(
    ["migrate", guest.vmid, guest.node],
    `${guestPath(guest)}/migrate`,
    [...ofGuest(guest.vmid), on.members, on.storages],
    {
      missing: null,
    },
  );

/** Returns the realms for the login. */
export const useRealms = () =>
  useQuery({
    queryKey: [REALMS_KEY],
    changedBy: [on.file("domains.cfg")],
    queryFn: () => call("GET", "/access/domains"),
    retry: 2,
  });

/** Returns the version of the node that serves this page. An upgrade restarts the stream. */
export const useVersion = () =>
  useQuery({
    queryKey: ["version"],
    changedBy: NOTHING,
    queryFn: () => call("GET", "/version"),
    staleTime: Infinity,
  });

interface LiveOptions<Missing> {
  missing: Missing;
  parameters?: Parameters;
  enabled?: boolean;
}

/**
 * Returns the answer to GET `path`, and requests it again when it is outdated.
 * `missing` is returned if this server has no such method.
 */
export function useLive<Path extends string>(
  key: readonly unknown[],
  path: Known<Path>,
  changedBy: ChangedBy,
  options: LiveOptions<null>,
): Live<Answer<Path> | null>;
export function useLive<Path extends string>(
  key: readonly unknown[],
  path: Known<Path>,
  changedBy: ChangedBy,
  options?: LiveOptions<Answer<Path>>,
): Live<Answer<Path>>;
export function useLive<Path extends string>(
  key: readonly unknown[],
  path: Known<Path>,
  changedBy: ChangedBy,
  options?: LiveOptions<unknown>,
): Live<unknown> {
  const interval = useFeed(pollMs);
  return useQuery({
    queryKey: key,
    changedBy,
    enabled: options?.enabled ?? true,
    queryFn: async () => {
      try {
        const answer: Promise<unknown> = call<"GET", Path>("GET", path, options?.parameters);
        return await answer;
      } catch (error) {
        if (options && error instanceof ApiError && UNAVAILABLE_STATUSES.has(error.status))
          return options.missing;
        throw error;
      }
    },
    refetchInterval: (query) => {
      if (options && query.state.data === options.missing && interval !== false) return UNAVAILABLE_POLL_MS;
      return isPolled(changedBy) && interval === false ? POLL_MS : interval;
    },
  });
}

type Apply<Row> = (rows: Row[], changes: readonly Change[]) => Row[];

/**
 * Returns a list that is kept up to date by events.
 * Events that arrive during the request are applied to its answer, too.
 */
function useEventList<Row>(
  key: string,
  request: () => Promise<Row[]>,
  apply: Apply<Row>,
  { changedBy = [on.rows], forbidden }: { changedBy?: ChangedBy; forbidden?: Row[] } = {},
): Live<Row[]> {
  const interval = useFeed(pollMs);
  return useQuery({
    queryKey: [key],
    changedBy,
    queryFn: async () => {
      const queuedChanges: Change[] = [];
      changeQueues.add(queuedChanges);
      try {
        return apply(await request(), queuedChanges);
      } catch (error) {
        if (forbidden && error instanceof ApiError && error.status === 403) return forbidden;
        throw error;
      } finally {
        changeQueues.delete(queuedChanges);
      }
    },
    refetchInterval: interval,
    structuralSharing: false,
  });
}

/** One list for each request in flight. It collects the events that arrive until the request is answered. */
const changeQueues = new Set<Change[]>();

const heldFigures = new HeldFigures();
let figuresTimer: ReturnType<typeof setTimeout> | undefined;

function showFigures(): void {
  figuresTimer = undefined;
  update<Resource>("resources", (rows) => heldFigures.release(rows));
}

function applyEvents(events: ServerEvent[]): void {
  const changes = events.flatMap(({ name, data }) => readChange(name, data) ?? []);
  if (changes.length === 0) return;
  for (const queuedChanges of changeQueues) queuedChanges.push(...changes);
  if (changes.some(changesKeys)) expectNewKeys();
  const oldRows = liveData.getQueryData<Resource[]>(["resources"]) ?? [];
  update<Resource>("resources", (rows) => applyResources(rows, heldFigures.sift(rows, changes)));
  if (!heldFigures.isEmpty) figuresTimer ??= setTimeout(showFigures, FIGURES_MS);
  update<TaskRow>("tasks", (rows) => applyTasks(rows, changes));
  update<ClusterStatusRow>("status", (rows) => applyMembership(rows, changes));
  void outdateBy(topicsOf(oldRows, changes, reportedStatus));
  for (const change of changes) if (change.name === "resource") refreshNodeStatus(change.data.id);
}

/** Returns whether a node has begun to join or leave a cluster. A command or another page may have asked for it. */
const changesKeys = (change: Change): boolean =>
  change.name === "task" &&
  change.data.endtime === undefined &&
  ["clusterjoin", "clusterleave"].includes(change.data.type);

/** Returns the status that a guest's own node last reported for it, if the cache has one. */
function reportedStatus(vmid: number): GuestStatus["status"] | undefined {
  const answers = liveData.getQueriesData<GuestStatus>({ queryKey: ["guest", vmid] });
  return answers.find(([, status]) => status !== undefined)?.[1]?.status;
}

function update<Row>(key: string, apply: (rows: Row[]) => Row[]): void {
  liveData.setQueryData<Row[]>([key], (rows) => rows && apply(rows));
}

function refreshNodeStatus(id: string): void {
  const [kind, node] = id.split("/");
  const updatedAt = kind === "node" ? liveData.getQueryState(["node", node])?.dataUpdatedAt : undefined;
  if (updatedAt !== undefined && Date.now() - updatedAt > NODE_STATUS_MS) {
    void outdate({ queryKey: ["node", node] });
  }
}

/**
 * Requests data about a guest from its node. While the guest migrates, the previous answer stays visible.
 * If a request fails, the guest may have moved, so the page looks up its node and retries before it shows an
 * error.
 */
export function useGuest<T>(
  key: string,
  guest: GuestPlace,
  request: (path: GuestPath) => Promise<T>,
  enabled = true,
  polledMs?: number,
): Live<T> {
  const interval = useFeed(pollMs);
  const { node, vmid } = guest;
  return useQuery({
    queryKey: [key, vmid, node],
    changedBy: ofGuest(vmid),
    queryFn: () => request(guestPath(guest)),
    refetchInterval: polledMs ?? interval,
    enabled,
    placeholderData: (previous, query) => (query?.queryKey[1] === vmid ? previous : undefined),
    ...RETRY_ELSEWHERE,
  });
}

const ofGuest = (vmid: number) => [on.guestFile(vmid), on.guestState(vmid)] as const;

const RETRY_ELSEWHERE = {
  retry: (tries: number) => {
    void outdate({ queryKey: ["resources"] });
    return tries < GUEST_RETRIES;
  },
};

const NO_NODES: never[] = [];
const NO_STATUS_ROWS: ClusterStatusRow[] = [];

/**
 * Status codes that mean "this method is not available", for example because the node is not in a cluster.
 */
const UNAVAILABLE_STATUSES = new Set([403, 404, 424, 501]);
