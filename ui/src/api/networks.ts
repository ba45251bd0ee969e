/** The requests for the guests' networks and their port forwards. `network.ts` has a node's interfaces. */

import type { Item, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, startTask, useLive } from "./live";
import { keepPreviousData, useQuery } from "./query";
import { on } from "./topics";

export type Network = Row<"/kvorum/cluster/networks">;
export type NetworkGuest = Item<Network["guests"]>;
export type Forward = Row<"/kvorum/cluster/forwards">;

/** Returns a forward's port on the nodes, or its range, as in `10000-10100`. */
export const spanOf = ({ port, "last-port": last }: Forward): string =>
  last ? `${port}-${last}` : `${port}`;

const NETWORKS = "/kvorum/cluster/networks";
const FORWARDS = "/kvorum/cluster/forwards";
const NONE: never[] = [];
const NETWORK = [on.file("sdn/"), on.members, on.anyGuestFile] as const;

/** Set `polled` to follow the gateway's node and the troubles. The nodes report them without an event. */
export const useNetworks = ({ polled = false, enabled = true } = {}) =>
  useLive(["networks", "list"], NETWORKS, polled ? [...NETWORK, on.time] : NETWORK, {
    missing: NONE,
    enabled,
  });

export const useForwards = () =>
  useLive(
    ["networks", "forwards"],
    FORWARDS,
    [...NETWORK, on.file("firewall/"), on.file("nodes/"), on.time],
    { missing: NONE },
  );

export type Reach = Row<"/kvorum/cluster/guest-addresses">;

/** Addresses have no events, and a guest that boots gets them late. */
const REACH_POLL_MS = 30_000;

/** Returns the addresses and forwards of some guests with one request. Only running guests are asked. */
export function useReach(guests: readonly { vmid: number; state: string }[]) {
  const vms = guests.flatMap(({ vmid, state }) => (state === "running" ? [vmid] : [])).join();
  return useQuery({
    queryKey: ["reach", vms],
    changedBy: [on.file("sdn/"), on.time],
    queryFn: () => call("GET", "/kvorum/cluster/guest-addresses", { vms }),
    enabled: vms !== "",
    refetchInterval: REACH_POLL_MS,
    placeholderData: keepPreviousData,
  });
}

export const createNetwork = (settings: Parameters) => callAndRefresh("POST", NETWORKS, settings);
export const changeNetwork = (name: string, changes: Parameters) =>
  callAndRefresh("PUT", `${NETWORKS}/${encodeURIComponent(name)}`, changes);
export const removeNetwork = (name: string) =>
  callAndRefresh("DELETE", `${NETWORKS}/${encodeURIComponent(name)}`);

export const addForward = (settings: Parameters) => callAndRefresh("POST", FORWARDS, settings);
export const removeForward = (forward: Forward) =>
  callAndRefresh("DELETE", `${FORWARDS}/${spanOf(forward)}`, { protocol: forward.protocol });

/** Applies the pending changes of zones, vnets and subnets. Returns the task's UPID. */
export const applyNetworks = () => startTask("PUT", "/cluster/sdn");
export const discardNetworkChanges = () => callAndRefresh("POST", "/cluster/sdn/rollback");
