/** The requests for pools. */

import type { Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";

/** A row of GET /pools. */
export interface Pool {
  poolid: string;
  comment?: string;
}

const NO_POOLS: Pool[] = [];

export const usePools = () => useLive<Pool[]>(["pools"], "/pools", { missing: NO_POOLS });
export const addPool = (poolid: string, comment: string) =>
  callAndRefresh("POST", "/pools", { poolid, comment: comment || undefined });
export const changePool = (poolid: string, changes: Parameters) =>
  callAndRefresh("PUT", "/pools", { poolid, ...changes });
export const removePool = (poolid: string) => callAndRefresh("DELETE", "/pools", { poolid });
