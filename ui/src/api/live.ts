/**
 * Provides the cluster's data to the page, and keeps it up to date. Events from the server (`stream.ts`) update the cached
 * answers. If an event only says that something has changed, the page requests that data again. Without an event stream, the page
 * polls every few seconds.
 */

import {
  keepPreviousData,
  QueryClient,
  useQuery,
  type UseQueryResult,
} from "@tanstack/react-query";
import { applyMembership, applyResources, applyTasks, madeStale, readChange, type Change } from "./changes";
import { ApiError, call } from "./client";
import { pollMs } from "./feed";
import { guestPath, nodePath } from "./paths";
import type { ServerEvent } from "./sse";
import { listen, useFeed } from "./stream";
import type {
  ClusterStatusRow,
  ConfiguredNode,
  GuestConfig,
  GuestStatus,
  LinksAnswer,
  MigrationCheck,
  NodeStatus,
  QuorumAnswer,
  Realm,
  Resource,
  TaskRow,
  Version,
} from "./types";

/** The polling interval for an API method that this server doesn't have. The method may appear when the node joins a cluster. */
const ABSENT_MS = 30_000;
/** The polling interval for a node's load average and swap usage, which are not part of any event. */
const NODE_STATUS_MS = 10_000;
/** The polling interval for links, clocks and the QDevice, which have no events. */
export const POLLED_MS = 10_000;
const REALMS = "realms";
/** How often a failed request about a guest is retried. During a migration, the guest's node may briefly be unknown. */
const MOVING_TRIES = 4;
const MOVING_MS = 700;

export type Live<T> = UseQueryResult<T>;

/** The page's cache of answers. */
export const liveData = new QueryClient({
  defaultOptions: { queries: { retry: false, staleTime: 1000, refetchOnWindowFocus: false } },
});

/** Keeps all data up to date until the returned function is called. */
export function keepFresh(): () => void {
  return listen({ events: hear, refetch: () => void refreshAll(), retry: retryFailed });
}

/** Requests all visible data again, after a change or when events may have been missed. */
export async function refreshAll(): Promise<void> {
  await liveData.invalidateQueries({ predicate: (query) => query.queryKey[0] !== REALMS });
}

function retryFailed(): void {
  void liveData.invalidateQueries({ predicate: (query) => query.state.status === "error" });
}

/** Removes the previous user's data from the cache. The list of realms stays, because it is public and the login needs it. */
export function forgetAll(): void {
  liveData.removeQueries({ predicate: (query) => query.queryKey[0] !== REALMS });
}

/** Returns the rows of /cluster/status. The list is empty for users who may not see the cluster. */
export const useClusterStatus = () =>
  useEventList<ClusterStatusRow>("status", "/cluster/status", applyMembership, { forbidden: NOT_SHOWN });
export const useResources = () => useEventList<Resource>("resources", "/cluster/resources", applyResources);
export const useTasks = () => useEventList<TaskRow>("tasks", "/cluster/tasks", applyTasks);
export const useConfiguredNodes = () =>
  useLive<ConfiguredNode[]>(["votes"], "/cluster/config/nodes", { missing: NO_NODES });
export const useQuorum = () => useLive<QuorumAnswer | null>(["quorum"], "/kvorum/quorum", { missing: null });

/** Returns the state of the links and clocks. They have no events, so they are polled while the page shows them. */
export const useLinks = () =>
  useQuery({
    queryKey: ["links"],
    queryFn: () => call<LinksAnswer>("GET", "/kvorum/links"),
    refetchInterval: POLLED_MS,
  });

export const useNodeStatus = (node: string) => useLive<NodeStatus>(["node", node], `${nodePath(node)}/status`);

export const useGuestStatus = (node: string, vmid: number) =>
  useGuest<GuestStatus>("guest", node, vmid, "status/current");

export const useGuestConfig = (node: string, vmid: number) =>
  useGuest<GuestConfig>("config", node, vmid, "config");

/** Returns the digest of a guest's configuration file. Sends a request only if the cache has no fresh copy. */
export async function digestOf(node: string, vmid: number): Promise<string | undefined> {
  const config = await liveData.query({
    queryKey: ["config", vmid, node],
    queryFn: () => call<GuestConfig>("GET", `${guestPath(node, vmid)}/config`),
  });
  return config.digest === undefined ? undefined : String(config.digest);
}

export const useMigrationCheck = (node: string, vmid: number) =>
  useLive<MigrationCheck | null>(["migrate", vmid, node], `${guestPath(node, vmid)}/migrate`, {
    missing: null,
  });

/** Returns the realms for the login. Requested once. */
export const useRealms = () =>
  useQuery({ queryKey: [REALMS], queryFn: () => call<Realm[]>("GET", "/access/domains"), retry: 2 });

/** Returns the version of the node that serves this page. Requested once. */
export const useVersion = () =>
  useQuery({
    queryKey: ["version"],
    queryFn: () => call<Version>("GET", "/version"),
    staleTime: Infinity,
  });

/**
 * Returns the answer to GET `path`, and requests it again when it is outdated. `missing` is returned if this server has no such
 * method. Set `polled` for data that has no events, so that it is polled while the page shows it.
 */
export function useLive<T>(
  key: readonly unknown[],
  path: string,
  optional?: { missing: T; polled?: boolean },
): Live<T> {
  const poll = useFeed(pollMs);
  return useQuery({
    queryKey: key,
    queryFn: async () => {
      try {
        return await call<T>("GET", path);
      } catch (error) {
        if (optional && error instanceof ApiError && NOT_THERE.has(error.status)) return optional.missing;
        throw error;
      }
    },
    refetchInterval: (query) => {
      if (optional && query.state.data === optional.missing && poll !== false) return ABSENT_MS;
      return optional?.polled && poll === false ? POLLED_MS : poll;
    },
  });
}

type Apply<Row> = (rows: Row[], changes: readonly Change[]) => Row[];

/** Returns a list that is kept up to date by events. Events that arrive during the request are applied to its answer, too. */
function useEventList<Row>(key: string, path: string, apply: Apply<Row>, instead?: { forbidden: Row[] }): Live<Row[]> {
  const poll = useFeed(pollMs);
  return useQuery({
    queryKey: [key],
    queryFn: async () => {
      const meanwhile: Change[] = [];
      underway.add(meanwhile);
      try {
        return apply(await call<Row[]>("GET", path), meanwhile);
      } catch (error) {
        if (instead && error instanceof ApiError && error.status === 403) return instead.forbidden;
        throw error;
      } finally {
        underway.delete(meanwhile);
      }
    },
    refetchInterval: poll,
    structuralSharing: false,
  });
}

/** One list for each request in flight. It collects the events that arrive until the request is answered. */
const underway = new Set<Change[]>();

function hear(events: ServerEvent[]): void {
  const changes = events.flatMap(({ name, data }) => readChange(name, data) ?? []);
  if (changes.length === 0) return;
  for (const meanwhile of underway) meanwhile.push(...changes);
  const before = liveData.getQueryData<Resource[]>(["resources"]) ?? [];
  update<Resource>("resources", (rows) => applyResources(rows, changes));
  update<TaskRow>("tasks", (rows) => applyTasks(rows, changes));
  update<ClusterStatusRow>("status", (rows) => applyMembership(rows, changes));
  for (const queryKey of madeStale(before, changes, toldStatus)) void liveData.invalidateQueries({ queryKey });
  for (const change of changes) if (change.name === "resource") refreshNodeStatus(change.data.id);
}

/** Returns the status that a guest's own node last reported for it, if the cache has one. */
function toldStatus(vmid: number): GuestStatus["status"] | undefined {
  const answers = liveData.getQueriesData<GuestStatus>({ queryKey: ["guest", vmid] });
  return answers.find(([, status]) => status !== undefined)?.[1]?.status;
}

function update<Row>(key: string, apply: (rows: Row[]) => Row[]): void {
  liveData.setQueryData<Row[]>([key], (rows) => rows && apply(rows));
}

function refreshNodeStatus(id: string): void {
  const [kind, node] = id.split("/");
  const asked = kind === "node" ? liveData.getQueryState(["node", node])?.dataUpdatedAt : undefined;
  if (asked !== undefined && Date.now() - asked > NODE_STATUS_MS) {
    void liveData.invalidateQueries({ queryKey: ["node", node] });
  }
}

/**
 * Requests data about a guest from its node. While the guest migrates, the previous answer stays visible. If a request fails, the
 * guest may have moved, so the page looks up its node and retries before it shows an error.
 */
export function useGuest<T>(what: string, node: string, vmid: number, path: string, ask = call<T>): Live<T> {
  const poll = useFeed(pollMs);
  return useQuery({
    queryKey: [what, vmid, node],
    queryFn: () => ask("GET", `${guestPath(node, vmid)}/${path}`),
    refetchInterval: poll,
    placeholderData: keepPreviousData,
    retryDelay: MOVING_MS,
    retry: (tries) => {
      void liveData.invalidateQueries({ queryKey: ["resources"] });
      return tries < MOVING_TRIES;
    },
  });
}

const NO_NODES: ConfiguredNode[] = [];
const NOT_SHOWN: ClusterStatusRow[] = [];

/** Status codes that mean "this method is not available", for example because the node is not in a cluster. */
const NOT_THERE = new Set([403, 404, 424, 501]);
