/** Collects the addresses of many guests, for the search and for the table of guests. */

import { useEffect, useEffectEvent, useState } from "react";
import { askAddresses, mayAskAddresses, tellsAddresses } from "../api/addresses";
import { readConfig } from "../api/live";
import { guestPath } from "../api/paths";
import { readQuery } from "../api/query";
import type { May } from "../api/rights";
import { on } from "../api/topics";
import type { Guest } from "../tree/model";

/** A browser has six connections to a host, and the rest of the page needs some. */
const WORKERS = 3;
const KEEP_MS = 60_000;

/** Returns the addresses that are known so far, and the number of guests that have not been asked yet. */
export function useGuestAddresses(guests: readonly Guest[], may: May, isWanted: boolean) {
  const [addresses, setAddresses] = useState<ReadonlyMap<number, readonly string[]>>(new Map());
  const reachable = guests.filter(({ state }) => state !== "unknown");
  const collect = useEffectEvent((queue: Guest[]) => {
    queue.push(...reachable);
    const work = async () => {
      for (let guest = queue.shift(); guest; guest = queue.shift()) {
        const [vmid, own] = [guest.vmid, await addressesOf(guest, may)];
        setAddresses((before) => new Map(before).set(vmid, own));
      }
    };
    for (let worker = 0; worker < WORKERS; worker += 1) void work();
  });
  const places = isWanted ? reachable.map(({ vmid, node, state }) => `${vmid} ${node} ${state}`).join() : "";
  useEffect(() => {
    if (places === "") return;
    const queue: Guest[] = [];
    collect(queue);
    return () => void (queue.length = 0);
  }, [places]);
  return { addresses, unasked: isWanted ? reachable.filter(({ vmid }) => !addresses.has(vmid)).length : 0 };
}

/** Returns the IP addresses that a guest has now, and the MAC and IP addresses in its settings. */
async function addressesOf(guest: Guest, may: May): Promise<string[]> {
  const { node, vmid, state } = guest;
  const cached = <T>(key: string, queryFn: () => Promise<T>) =>
    readQuery({
      queryKey: [key, vmid, node],
      changedBy: [on.guestFile(vmid), on.guestState(vmid)],
      queryFn,
      staleTime: KEEP_MS,
    }).catch(() => undefined);
  const config = (await cached("config", () => readConfig(guestPath(guest)))) ?? {};
  const configured = Object.entries(config)
    .filter(([key]) => /^(net|ipconfig)\d+$/.test(key))
    .flatMap(
      ([, value]) =>
        String(value).match(/\b[0-9a-f]{2}(:[0-9a-f]{2}){5}\b|(?<=\bip6?=)[0-9a-f.:]+(?=\/)/gi) ?? [],
    );
  const asks = state === "running" && tellsAddresses(guest, config) && mayAskAddresses(guest, may);
  const reported = asks ? await cached("addresses", () => askAddresses(guest)) : undefined;
  return [...(reported ?? []), ...configured];
}
