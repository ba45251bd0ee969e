/** Reads a guest's timeline. */

import { useQuery } from "@tanstack/react-query";
import type { Answer, Item } from "./answers";
import { call } from "./client";
import { useLive } from "./live";

const BACKUPS_POLL_MS = 15_000;

export type Timeline = Answer<"/kvorum/guests/{}/timeline">;
export type Entry = Item<Timeline["entries"]>;
export type Place = Item<Entry["places"]>;

/**
 * Returns a guest's timeline. `isWhole` is false while the backups are missing.
 * Restore points change within seconds, and a storage may be slow. So the backups have their own request.
 */
export function useTimeline(vmid: number) {
  const path = `/kvorum/guests/${vmid}/timeline` as const;
  const quick = useLive(["timeline", vmid], path, {
    parameters: { backups: 0 },
    missing: null,
    polled: true,
  });
  const whole = useQuery({
    queryKey: ["backups", vmid],
    queryFn: () => call("GET", path),
    refetchInterval: BACKUPS_POLL_MS,
  });
  const backups = whole.data?.entries.filter(({ kind }) => kind === "backup") ?? [];
  const timeline = quick.data && {
    ...quick.data,
    entries: [...quick.data.entries, ...backups].sort((a, b) => b.time - a.time),
    unseen: [...quick.data.unseen, ...(whole.data?.unseen.filter(({ storage }) => storage) ?? [])],
  };
  const error = quick.error ?? whole.error;
  return { timeline, error, isWhole: whole.data !== undefined, nowMs: quick.dataUpdatedAt };
}
