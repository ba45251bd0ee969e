/** The server's verdicts about the guests' protection. They also age without an event, so the page polls them. */

import type { Item, Row } from "./answers";
import { call } from "./client";
import { pollMs } from "./feed";
import { liveData, outdate, useQuery } from "./query";
import { useFeed } from "./stream";
import { on, type ChangedBy } from "./topics";

const PATH = "/kvorum/cluster/protection";
const RESULTS = "/kvorum/cluster/backup-results";
const POLL_MS = 3000;
/** A longer list is polled less often. */
const MANY = 200;
const MANY_POLL_MS = 15_000;
const OVERVIEW_POLL_MS = 20_000;

export type Verdict = Row<typeof PATH>;
export type Finding = Item<Verdict["backup"]>;
export type Level = Finding["level"];
export type JobResult = Row<typeof RESULTS>;

/** Problems can change every second, which is too often for the server to judge many guests anew. */
export const topicsFor = (guests: number): ChangedBy =>
  guests > MANY ? [on.members, on.time] : [on.members, on.problems, on.time];

/** Returns the verdicts of all guests that the user may audit, or of one guest. */
export const useVerdicts = (vmid?: number, intervalMs?: number) =>
  useQuery({
    queryKey: ["verdicts", vmid],
    changedBy: topicsFor(liveData.getQueryData<Verdict[]>(["verdicts", vmid])?.length ?? 0),
    queryFn: () => call("GET", PATH, { vmid }),
    refetchInterval: ({ state }) => intervalMs ?? ((state.data?.length ?? 0) > MANY ? MANY_POLL_MS : POLL_MS),
  });

/** Returns the result of each enabled backup job that has guests. `guests` is their number in the cluster. */
export const useJobResults = (guests: number) =>
  useQuery({
    queryKey: ["verdicts", "jobs"],
    changedBy: topicsFor(guests),
    queryFn: () => call("GET", RESULTS),
    refetchInterval: guests > MANY ? MANY_POLL_MS : POLL_MS,
  });

/** The overview stays open all day, so it polls seldom while events report the failure of a node. */
export const useOverviewVerdicts = () =>
  useVerdicts(undefined, useFeed(pollMs) === false ? OVERVIEW_POLL_MS : undefined);

/** Says whether a guest needs HA, or a backup. */
export async function setNeed(vmid: number, need: "ha" | "backup", isNeeded: boolean): Promise<void> {
  await call("PUT", PATH, { vmid, [need]: isNeeded ? 1 : 0 });
  await outdate({ queryKey: ["verdicts"] });
}
