/**
 * The only way from the page to the cache of answers. Each query must say what changes its answer
 * (`topics.ts`), and `query.test.ts` fails for a file that goes round this one.
 */

import * as cache from "@tanstack/react-query";
import { ApiError } from "./client";
import { pollMs } from "./feed";
import { useFeed } from "./stream";
import { on, type ChangedBy, type Topic } from "./topics";

export { keepPreviousData } from "@tanstack/react-query";

/** The polling interval for an answer that changes without an event, unless its query has its own. */
export const POLL_MS = 10_000;
/** The same for an answer whose events don't arrive, because the stream has failed. */
const WITHOUT_EVENTS_MS = 30_000;
/**
 * How often a failed request about a guest is retried.
 * During a migration, the guest's node may briefly be unknown.
 */
export const GUEST_RETRIES = 4;
const GUEST_RETRY_MS = 700;

declare module "@tanstack/react-query" {
  interface Register {
    queryMeta: { changedBy: ChangedBy };
  }
}

export type Live<T> = cache.UseQueryResult<T>;
export type Query<T> = Omit<cache.UseQueryOptions<T>, "meta"> & { changedBy: ChangedBy };

/** The page's cache of answers. */
export const liveData = new cache.QueryClient({
  defaultOptions: {
    queries: {
      // The guest's row brings its new node in a moment, and the query then asks that node.
      retry: (tries, error) =>
        tries < GUEST_RETRIES && error instanceof ApiError && error.coded?.code === "guest-moved",
      retryDelay: GUEST_RETRY_MS,
      staleTime: 1000,
      refetchOnWindowFocus: false,
      // By default, requests pause while the browser thinks that it is offline. The node may still answer.
      networkMode: "always",
      refetchOnReconnect: true,
    },
  },
});

const useHasEvents = (): boolean => useFeed(pollMs) === false;

export const isPolled = (changedBy: ChangedBy): boolean =>
  typeof changedBy !== "string" && changedBy.includes(on.time);

function declared<T>({ changedBy, ...options }: Query<T>, hasEvents: boolean): cache.UseQueryOptions<T> {
  const missesEvents = !hasEvents && typeof changedBy !== "string";
  const refetchInterval = isPolled(changedBy) ? POLL_MS : missesEvents && WITHOUT_EVENTS_MS;
  return { ...options, refetchInterval: options.refetchInterval ?? refetchInterval, meta: { changedBy } };
}

export function useQuery<T>(query: Query<T>): Live<T> {
  return cache.useQuery(declared(query, useHasEvents()));
}

export function useQueries<T>({ queries }: { queries: Query<T>[] }): Live<T>[] {
  const hasEvents = useHasEvents();
  return cache.useQueries({ queries: queries.map((query) => declared(query, hasEvents)) });
}

/** Returns an answer outside of a component, from the cache if it is fresh there. */
export function readQuery<T>({
  changedBy,
  ...options
}: cache.QueryExecuteOptions<T> & { changedBy: ChangedBy }): Promise<T> {
  return liveData.query({ ...options, meta: { changedBy } });
}

/** Marks answers as outdated, and requests the visible ones again. */
export function outdate(filters: cache.QueryFilters): Promise<void> {
  // A view that opens later would show an old error until its request is answered.
  for (const query of liveData.getQueryCache().findAll(filters))
    if (query.state.status === "error" && query.getObserversCount() === 0)
      liveData.getQueryCache().remove(query);
  // The cache doesn't repeat a first or unwatched request that is under way, though it may miss the change.
  for (const query of liveData.getQueryCache().findAll({ ...filters, fetchStatus: "fetching" })) {
    if (query.state.data !== undefined && query.isActive()) continue;
    const again = () =>
      liveData.invalidateQueries({ queryKey: query.queryKey, exact: true }, { cancelRefetch: false });
    void query.promise?.then(again, () => undefined);
  }
  return liveData.invalidateQueries(filters);
}

/** Outdates the answers that one of the topics changes. */
export async function outdateBy(topics: ReadonlySet<Topic>): Promise<void> {
  if (topics.size === 0) return;
  await outdate({
    predicate: ({ meta }) =>
      typeof meta?.changedBy === "object" && meta.changedBy.some((topic) => topics.has(topic)),
  });
}
