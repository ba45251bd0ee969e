/** Asks a guest's agent for the guest's IP addresses. */

import { useQuery } from "@tanstack/react-query";
import { call } from "./client";
import { guestPath } from "./paths";
import type { GuestConfig } from "./types";

/** Addresses have no events, and a guest that boots gets them late. */
const ADDRESS_POLL_MS = 30_000;
const LOCAL_ADDRESS = /^(127\.|169\.254\.|::1$|fe80:)/i;

export const hasAgent = (config: GuestConfig): boolean =>
  /(^|,)(enabled=)?(1|on|yes|true)(,|$)/.test(String(config.agent ?? ""));

/** Returns the addresses under which others can reach a guest, IPv4 first. */
export async function askAddresses(node: string, vmid: number): Promise<string[]> {
  const path = `${guestPath(node, vmid)}/agent/network-get-interfaces` as const;
  const { result } = await call("GET", path);
  const all = result.flatMap((entry) => entry["ip-addresses"] ?? []).map((entry) => entry["ip-address"]);
  return [...new Set(all)]
    .filter((address) => !LOCAL_ADDRESS.test(address))
    .sort((a, b) => Number(a.includes(":")) - Number(b.includes(":")));
}

export const useAddresses = (node: string, vmid: number, enabled: boolean) =>
  useQuery({
    queryKey: ["addresses", vmid, node],
    queryFn: () => askAddresses(node, vmid),
    enabled,
    refetchInterval: ADDRESS_POLL_MS,
  });
