/** The requests for pools. */

import type { Row } from "./answers";
import type { Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { on } from "./topics";

export type Pool = Row<"/pools">;

const NO_POOLS: Pool[] = [];

export const usePools = () => useLive(["pools"], "/pools", [on.file("user.cfg")], { missing: NO_POOLS });
export const addPool = (poolid: string, comment: string) =>
  callAndRefresh("POST", "/pools", { poolid, comment: comment || undefined });
export const changePool = (poolid: string, changes: Parameters) =>
  callAndRefresh("PUT", "/pools", { poolid, ...changes });
export const removePool = (poolid: string) => callAndRefresh("DELETE", "/pools", { poolid });
