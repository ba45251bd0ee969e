/** The request for the recorded usage of a guest, node or storage. */

import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { call } from "./client";

export const TIMEFRAMES = ["hour", "day", "week", "month", "year"] as const;
export type Timeframe = (typeof TIMEFRAMES)[number];

/** A row of GET …/rrddata. `time` is in Unix seconds. A value is missing if nothing was measured. */
export type Sample = { time: number } & Record<string, number | null | undefined>;

/** The nodes record one sample in this time. */
const STEP_MS = 60_000;

/** `path` is the API path of the guest, node or storage. */
export const useSamples = (path: string, timeframe: Timeframe) =>
  useQuery({
    queryKey: ["samples", path, timeframe],
    queryFn: () => call<Sample[]>("GET", `${path}/rrddata`, { timeframe }),
    refetchInterval: STEP_MS,
    placeholderData: keepPreviousData,
  });
