/**
 * Provides the cluster's data to the page, and keeps it up to date. Events from the server (`stream.ts`)
 * update the cached answers. If an event only says that something has changed, the page requests that data
 * again. Without an event stream, the page polls every few seconds.
 */

import { QueryClient, useQuery, type QueryFilters, type UseQueryResult } from "@tanstack/react-query";
import type { Answer, Known } from "./answers";
import { applyMembership, applyResources, applyTasks, staleKeys, readChange, type Change } from "./changes";
import { ApiError, call, type Parameters, type Verb } from "./client";
import { pollMs } from "./feed";
import { HeldFigures } from "./figures";
import { guestPath, nodePath, type GuestPath, type GuestPlace } from "./paths";
import type { ServerEvent } from "./sse";
import { listen, useFeed } from "./stream";
import type { ClusterStatusRow, GuestConfig, GuestStatus, Resource, TaskRow } from "./types";

/**
 * The polling interval for an API method that this server doesn't have.
 * The method may appear when the node joins a cluster.
 */
const UNAVAILABLE_POLL_MS = 30_000;
/** The polling interval for a node's load average and swap usage, which are not part of any event. */
const NODE_STATUS_MS = 10_000;
/** The polling interval for links, clocks and the QDevice, which have no events. */
export const POLL_MS = 10_000;
const BACKUP_POLL_MS = 2_000;
/** How long new statistics wait before they are drawn. */
const FIGURES_MS = 1000;
export const REALMS_KEY = "realms";
/**
 * How often a failed request about a guest is retried.
 * During a migration, the guest's node may briefly be unknown.
 */
const GUEST_RETRIES = 4;
const GUEST_RETRY_MS = 700;

export type Live<T> = UseQueryResult<T>;

/** The page's cache of answers. */
export const liveData = new QueryClient({
  defaultOptions: {
    queries: {
      retry: false,
      staleTime: 1000,
      refetchOnWindowFocus: false,
      // By default, requests pause while the browser thinks that it is offline. The node may still answer.
      networkMode: "always",
      refetchOnReconnect: true,
    },
  },
});

/** Marks answers as outdated, and requests the visible ones again. */
export function outdate(filters: QueryFilters): Promise<void> {
  // The cache doesn't repeat a first or unwatched request that is under way, though it may miss the change.
  for (const query of liveData.getQueryCache().findAll({ ...filters, fetchStatus: "fetching" })) {
    if (query.state.data !== undefined && query.isActive()) continue;
    const again = () =>
      liveData.invalidateQueries({ queryKey: query.queryKey, exact: true }, { cancelRefetch: false });
    void query.promise?.then(again, () => undefined);
  }
  return liveData.invalidateQueries(filters);
}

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
    forbidden: NO_STATUS_ROWS,
  });
export const useResources = () =>
  useEventList<Resource>("resources", () => call("GET", "/cluster/resources"), applyResources);
export const useTasks = () => useEventList<TaskRow>("tasks", () => call("GET", "/cluster/tasks"), applyTasks);
export const useConfiguredNodes = () => useLive(["votes"], "/cluster/config/nodes", { missing: NO_NODES });
export const useQuorum = () => useLive(["quorum"], "/kvorum/quorum", { missing: null });

/**
 * Returns the state of the links and clocks.
 * They have no events, so they are polled while the page shows them.
 */
export const useLinks = () =>
  useQuery({
    queryKey: ["links"],
    queryFn: () => call("GET", "/kvorum/links"),
    refetchInterval: POLL_MS,
  });

export const useNodeStatus = (node: string) => useLive(["node", node], `${nodePath(node)}/status`);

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
  liveData
    .query({ queryKey, queryFn: () => readConfig(guestPath(guest)), ...RETRY_ELSEWHERE })
    .catch(() => undefined); // The view shows the error.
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
  useLive(["migrate", guest.vmid, guest.node], `${guestPath(guest)}/migrate`, {
    missing: null,
  });

/** Returns the realms for the login. Requested once. */
export const useRealms = () =>
  useQuery({ queryKey: [REALMS_KEY], queryFn: () => call("GET", "/access/domains"), retry: 2 });

/** Returns the version of the node that serves this page. Requested once. */
export const useVersion = () =>
  useQuery({
    queryKey: ["version"],
    queryFn: () => call("GET", "/version"),
    staleTime: Infinity,
  });

interface LiveOptions<Missing> {
  missing: Missing;
  parameters?: Parameters;
  polled?: boolean;
  enabled?: boolean;
}

/**
 * Returns the answer to GET `path`, and requests it again when it is outdated.
 * `missing` is returned if this server has no such method.
 * Set `polled` for data that has no events, so that it is polled while the page shows it.
 */
export function useLive<Path extends string>(
  key: readonly unknown[],
  path: Known<Path>,
  options: LiveOptions<null>,
): Live<Answer<Path> | null>;
export function useLive<Path extends string>(
  key: readonly unknown[],
  path: Known<Path>,
  options?: LiveOptions<Answer<Path>>,
): Live<Answer<Path>>;
export function useLive<Path extends string>(
  key: readonly unknown[],
  path: Known<Path>,
  options?: LiveOptions<unknown>,
): Live<unknown> {
  const interval = useFeed(pollMs);
  return useQuery({
    queryKey: key,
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
      return options?.polled && interval === false ? POLL_MS : interval;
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
  fallback?: { forbidden: Row[] },
): Live<Row[]> {
  const interval = useFeed(pollMs);
  return useQuery({
    queryKey: [key],
    queryFn: async () => {
      const queuedChanges: Change[] = [];
      changeQueues.add(queuedChanges);
      try {
        return apply(await request(), queuedChanges);
      } catch (error) {
        if (fallback && error instanceof ApiError && error.status === 403) return fallback.forbidden;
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
  const oldRows = liveData.getQueryData<Resource[]>(["resources"]) ?? [];
  update<Resource>("resources", (rows) => applyResources(rows, heldFigures.sift(rows, changes)));
  if (!heldFigures.isEmpty) figuresTimer ??= setTimeout(showFigures, FIGURES_MS);
  update<TaskRow>("tasks", (rows) => applyTasks(rows, changes));
  update<ClusterStatusRow>("status", (rows) => applyMembership(rows, changes));
  for (const queryKey of staleKeys(oldRows, changes, reportedStatus)) void outdate({ queryKey });
  for (const change of changes) if (change.name === "resource") refreshNodeStatus(change.data.id);
}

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
    queryFn: () => request(guestPath(guest)),
    refetchInterval: polledMs ?? interval,
    enabled,
    placeholderData: (previous, query) => (query?.queryKey[1] === vmid ? previous : undefined),
    ...RETRY_ELSEWHERE,
  });
}

const RETRY_ELSEWHERE = {
  retryDelay: GUEST_RETRY_MS,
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
