/** Collects the addresses of many guests, for the search and for the table of VMs. */

import { useEffect, useEffectEvent, useState } from "react";
import { askAddresses, hasAgent } from "../api/addresses";
import { call } from "../api/client";
import { liveData } from "../api/live";
import { guestPath } from "../api/paths";
import type { May } from "../api/rights";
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

/** Returns the IP addresses that a guest's agent reports, its MAC addresses, and the IP addresses for cloud-init. */
async function addressesOf({ node, vmid, state }: Guest, may: May): Promise<string[]> {
  const cached = <T>(key: string, queryFn: () => Promise<T>) =>
    liveData.query({ queryKey: [key, vmid, node], queryFn, staleTime: KEEP_MS }).catch(() => undefined);
  const config = (await cached("config", () => call("GET", `${guestPath(node, vmid)}/config`))) ?? {};
  const configured = Object.entries(config)
    .filter(([key]) => /^(net|ipconfig)\d+$/.test(key))
    .flatMap(
      ([, value]) =>
        String(value).match(/\b[0-9a-f]{2}(:[0-9a-f]{2}){5}\b|(?<=\bip6?=)[0-9a-f.:]+(?=\/)/gi) ?? [],
    );
  const asksAgent =
    state === "running" &&
    hasAgent(config) &&
    may(`/vms/${vmid}`, "VM.GuestAgent.Audit", "VM.GuestAgent.Unrestricted");
  const reported = asksAgent ? await cached("addresses", () => askAddresses(node, vmid)) : undefined;
  return [...(reported ?? []), ...configured];
}
