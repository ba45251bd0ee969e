/** Derives what the page shows and sends for the guests' networks. Pure. */

import { spanOf, type Forward, type Network, type NetworkGuest } from "../api/networks";
import type { GuestConfig } from "../api/types";
import { collator } from "../shell/listing";
import { withoutDefaults, changed, filled, type Values } from "../shell/values";

export const isPrivate = ({ type }: Pick<Network, "type">): boolean => type === "private";

export const formOf = ({ nat, allow, address = "", mtu, comment = "" }: Network): Values => ({
  nat: String(nat),
  allow: allow.join(", "),
  address,
  mtu: String(mtu ?? ""),
  comment,
});

function tidied(values: Values): Values {
  const allowed = values.allow?.split(/[\s,;]+/).filter(Boolean);
  return allowed ? { ...values, allow: allowed.join() } : values;
}

/** Returns the parameters for a new network. The server chooses what the user has left empty. */
export const creationOf = (values: Values): Values => withoutDefaults(filled(tidied(values)), { nat: "1" });

/** Returns the settings that the user has changed. An empty text removes a setting. */
export const changesOf = (network: Network, values: Values): Values =>
  changed(tidied(formOf(network)), tidied(values));

export const dnsNameOf = ({ domain }: Network, { hostname }: NetworkGuest): string | undefined =>
  hostname && domain ? `${hostname}.${domain}` : undefined;

/** Returns the guests to which a forward can lead, each with the address that it would get. */
export function targetsOf({ guests }: Network): NetworkGuest[] {
  const targets = new Map<number, NetworkGuest>();
  for (const guest of guests)
    if (guest.address?.includes(".") && !targets.has(guest.vmid)) targets.set(guest.vmid, guest);
  return [...targets.values()].sort((a, b) => a.vmid - b.vmid);
}

/**
 * Returns the parameters for a new forward into the network `name`.
 * They name the network only if the guest has several, so that the forward follows a guest into another one.
 */
export function forwardOf(values: Values, name: string, networks: readonly Network[]): Values {
  const own = networks.filter(
    (network) => isPrivate(network) && network.guests.some(({ vmid }) => String(vmid) === values.vmid),
  );
  const range = isRange(values.port) && {
    port: (values.port ?? "").replace(/\s*[-–]\s*/, "-"),
    "to-port": "",
  };
  const protocol = values.protocol === "tcp" ? "" : (values.protocol ?? "");
  return filled({ ...values, ...range, protocol, network: own.length > 1 ? name : "" });
}

export const portOf = (forward: Forward): string => `${forward.protocol.toUpperCase()} ${spanOf(forward)}`;

/** Returns whether the user has typed a range of ports. A range leads to the same ports of the guest. */
export const isRange = (port = ""): boolean => /[-–]/.test(port);

/** Returns the forwards that lead nowhere, and that no network in `networks` lists. */
export const strayForwards = (forwards: readonly Forward[], networks: readonly Network[]): Forward[] =>
  forwards.filter(({ trouble, network }) => trouble && !networks.some(({ name }) => name === network));

/** Returns the bridges of a guest's cards that may be networks. A node's own bridges are named vmbrN. */
export const networkNamesOf = (config: GuestConfig): string[] =>
  Object.entries(config).flatMap(([key, value]) =>
    /^net\d+$/.test(key) ? (/(?:^|,)bridge=(?!vmbr\d)([^,]+)/.exec(String(value))?.slice(1) ?? []) : [],
  );

/** Returns the addresses that the networks have given to a guest. */
export const addressesIn = (networks: readonly Network[], vmid: number): string[] =>
  networks.flatMap(({ guests }) => guests.flatMap((row) => (row.vmid === vmid && row.address) || []));

/** Something that a guest's card can be connected to. */
export interface Bridge {
  name: string;
  kind: "bridge" | "network" | "private";
}

/** Returns a node's own bridges, and then the guests' networks that it has. */
export function bridgesOf(
  interfaces: readonly { iface: string; type?: string }[],
  networks: readonly Network[],
): Bridge[] {
  const named = (...types: string[]) =>
    interfaces
      .filter(({ type = "" }) => types.includes(type))
      .map(({ iface }) => iface)
      .sort(collator.compare);
  const privateNames = new Set(networks.filter(isPrivate).map(({ name }) => name));
  return [
    ...named("bridge", "OVSBridge").map((name): Bridge => ({ name, kind: "bridge" })),
    ...named("vnet").map((name): Bridge => ({ name, kind: privateNames.has(name) ? "private" : "network" })),
  ];
}
