/** The server's verdicts about the guests' protection. They have no events, so the page polls them. */

import { useQuery } from "@tanstack/react-query";
import type { Item, Row } from "./answers";
import { call } from "./client";
import { outdate } from "./live";

const PATH = "/kvorum/cluster/protection";
const POLL_MS = 3000;
/** A longer list is polled less often. */
const MANY = 200;
const MANY_POLL_MS = 15_000;

export type Verdict = Row<typeof PATH>;
export type Finding = Item<Verdict["backup"]>;
export type Level = Finding["level"];

/** Returns the verdicts of all guests that the user may audit, or of one guest. */
export const useVerdicts = (vmid?: number) =>
  useQuery({
    queryKey: ["verdicts", vmid],
    queryFn: () => call("GET", PATH, { vmid }),
    refetchInterval: ({ state }) => ((state.data?.length ?? 0) > MANY ? MANY_POLL_MS : POLL_MS),
  });

/** Says whether a guest needs HA, or a backup. */
export async function setNeed(vmid: number, need: "ha" | "backup", isNeeded: boolean): Promise<void> {
  await call("PUT", PATH, { vmid, [need]: isNeeded ? 1 : 0 });
  await outdate({ queryKey: ["verdicts"] });
}
