/** The request for the recorded usage of a guest, node or storage. */

import type { Merged, Row } from "./answers";
import { call } from "./client";
import type { GuestPath, NodePath, StoragePath } from "./paths";
import { keepPreviousData, useQuery } from "./query";
import { on } from "./topics";

export type SampledPath = GuestPath | NodePath | StoragePath;

export const TIMEFRAMES = ["hour", "day", "week", "month", "year"] as const;
export type Timeframe = (typeof TIMEFRAMES)[number];

/** A row of GET …/rrddata. `time` is in Unix seconds. A value is missing if nothing was measured. */
export type Sample = Merged<Row<`${SampledPath}/rrddata`>>;
export type Column = keyof Sample;

/** The nodes record one sample in this time. */
const STEP_MS = 60_000;

export const useSamples = (path: SampledPath, timeframe: Timeframe) =>
  useQuery({
    queryKey: ["samples", path, timeframe],
    changedBy: [on.time],
    queryFn: (): Promise<Sample[]> => call("GET", `${path}/rrddata`, { timeframe }),
    refetchInterval: STEP_MS,
    placeholderData: keepPreviousData,
  });
