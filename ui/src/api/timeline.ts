/** Reads a guest's timeline, and goes back in it. */

import type { Answer, Item } from "./answers";
import { call } from "./client";
import { useLive } from "./live";
import { keepPreviousData, useQuery } from "./query";
import { on, ONE_LOOK } from "./topics";

const BACKUPS_POLL_MS = 15_000;

export type Timeline = Answer<"/kvorum/guests/{}/timeline">;
export type Entry = Item<Timeline["entries"]>;
export type Place = Item<Entry["places"]>;
export type Plan = Answer<"/kvorum/guests/{}/go-back">;
export type Effect = Item<Plan["effects"]>;

/** What the user asks of going back. The server decides whatever is left out. */
export interface Wishes {
  /** An entry's id, or a backup's volume. */
  state: string;
  place?: string;
  storage?: string | undefined;
  keep?: 0 | undefined;
  start?: 0 | 1;
}

/** Returns the server's plan. It is never renewed unasked, so the user accepts what was on the screen. */
export const usePlan = (vmid: number, wishes: Wishes) =>
  useQuery({
    queryKey: ["way back", vmid, wishes],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", `/kvorum/guests/${vmid}/go-back`, { ...wishes }),
    placeholderData: keepPreviousData,
    gcTime: 0,
    retry: false,
    refetchOnWindowFocus: false,
    refetchOnReconnect: false,
  });

/** Carries out the plan with this digest, and returns the task's UPID. `areOff` confirms `confirm_off`. */
export const goBack = (vmid: number, wishes: Wishes, digest: string, areOff: boolean): Promise<string> =>
  call("POST", `/kvorum/guests/${vmid}/go-back`, {
    ...wishes,
    digest,
    "source-is-off": areOff ? 1 : undefined,
  });

/**
 * Returns a guest's timeline. `isWhole` is false while the backups are missing.
 * Restore points change within seconds, and a storage may be slow. So the backups have their own request.
 */
export function useTimeline(vmid: number) {
  const path = `/kvorum/guests/${vmid}/timeline` as const;
  const quick = useLive(["timeline", vmid], path, [on.guestFile(vmid), on.taskEnd, on.time], {
    parameters: { backups: 0 },
    missing: null,
  });
  const whole = useQuery({
    queryKey: ["backups", vmid],
    changedBy: [on.taskEnd, on.time],
    queryFn: () => call("GET", path),
    refetchInterval: BACKUPS_POLL_MS,
  });
  const backups = whole.data?.entries.filter(({ kind }) => kind === "backup") ?? [];
  const timeline = quick.data && {
    ...quick.data,
    entries: [...quick.data.entries, ...backups].sort((a, b) => b.time - a.time),
    unseen: [...quick.data.unseen, ...(whole.data?.unseen.filter(({ storage }) => storage) ?? [])],
    hidden: whole.data?.hidden,
  };
  const error = quick.error ?? whole.error;
  return { timeline, error, isWhole: whole.data !== undefined, nowMs: quick.dataUpdatedAt };
}
