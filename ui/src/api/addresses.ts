/** Asks for a guest's IP addresses: a VM's agent, or a container's node. */

import { call } from "./client";
import { containerPath, vmPath, type GuestPlace } from "./paths";
import { useQuery } from "./query";
import type { May } from "./rights";
import { on } from "./topics";
import type { GuestConfig } from "./types";

/** Addresses have no events, and a guest that boots gets them late. */
const ADDRESS_POLL_MS = 30_000;
const BOOTING_POLL_MS = 5_000;
const LOCAL_ADDRESS = /^(127\.|169\.254\.|::1$|fe80:)/i;

const hasAgent = (config: GuestConfig): boolean =>
  /(^|,)(enabled=)?(1|on|yes|true)(,|$)/.test(String(config.agent ?? ""));

/** Returns whether a guest's addresses can be found while it runs. */
export const tellsAddresses = ({ type }: GuestPlace, config: GuestConfig): boolean =>
  type === "lxc" || hasAgent(config);

export const mayAskAddresses = ({ type, vmid }: GuestPlace, may: May): boolean =>
  type === "lxc" || may(`/vms/${vmid}`, "VM.GuestAgent.Audit", "VM.GuestAgent.Unrestricted");

/** Returns the addresses under which others can reach a guest, IPv4 first. */
export async function askAddresses({ type, node, vmid }: GuestPlace): Promise<string[]> {
  const cards: readonly { "ip-addresses"?: { "ip-address": string }[] }[] =
    type === "lxc"
      ? await call("GET", `${containerPath(node, vmid)}/interfaces`)
      : (await call("GET", `${vmPath(node, vmid)}/agent/network-get-interfaces`)).result;
  const all = cards.flatMap((entry) => entry["ip-addresses"] ?? []).map((entry) => entry["ip-address"]);
  return [...new Set(all)]
    .filter((address) => !LOCAL_ADDRESS.test(address))
    .sort((a, b) => Number(a.includes(":")) - Number(b.includes(":")));
}

export const useAddresses = (guest: GuestPlace, enabled: boolean) =>
  useQuery({
    queryKey: ["addresses", guest.vmid, guest.node],
    changedBy: [on.guestState(guest.vmid), on.time],
    queryFn: () => askAddresses(guest),
    enabled,
    refetchInterval: ({ state }) => (state.data?.length === 0 ? BOOTING_POLL_MS : ADDRESS_POLL_MS),
  });
