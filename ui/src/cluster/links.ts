/** Chooses this node's address on each Corosync link, when the node creates or joins a cluster. */

import type { NetworkRow } from "../api/types";
import { isLoopback } from "../tree/model";

/** The largest number of links in Corosync. */
export const MAX_LINKS = 8;

/** An address of the node. */
export interface NodeAddress {
  address: string;
  /** The address with its prefix length, such as 192.0.2.5/24. */
  cidr: string;
  iface: string;
}

/** A link in the form. It is left out if it has no address. */
export interface Link {
  number: number;
  address: string;
  priority: string;
}

/** Returns the addresses that links can use, in the order of their interfaces. */
export function nodeAddresses(rows: readonly NetworkRow[]): NodeAddress[] {
  return rows.flatMap(({ iface, active, address, cidr, address6, cidr6 }) => {
    if (!active) return [];
    const pairs = [
      [address, cidr],
      [address6, cidr6],
    ];
    return pairs.flatMap(([ip, network]) => (ip && network ? [{ address: ip, cidr: network, iface }] : []));
  });
}

/**
 * Returns the links for a join. `peers` has a member's address on each link. Each link gets an address of
 * this node in the same subnet, or an empty one if none fits. No address is used twice.
 */
export function linksTo(peers: ReadonlyMap<number, string>, addresses: readonly NodeAddress[]): Link[] {
  const free = [...addresses];
  return [...peers].map(([number, peer]) => {
    const index = free.findIndex(({ cidr }) => isInNetwork(cidr, peer));
    const address = index < 0 ? "" : (free.splice(index, 1)[0]?.address ?? "");
    return { number, address, priority: "" };
  });
}

/** Adds a link with the lowest free number, and an address that no other link uses. */
export function addLink(links: readonly Link[], addresses: readonly NodeAddress[]): Link[] {
  const numbers = new Set(links.map(({ number }) => number));
  const used = new Set(links.map(({ address }) => address));
  const number = Array.from({ length: MAX_LINKS }, (_, candidate) => candidate).find(
    (candidate) => !numbers.has(candidate),
  );
  if (number === undefined) return [...links];
  const address = addresses.find((candidate) => !used.has(candidate.address))?.address ?? "";
  return [...links, { number, address, priority: "" }].sort((a, b) => a.number - b.number);
}

/** Returns the links as parameters of the API: link0=ADDRESS[,priority=N]. */
export function linkParameters(links: readonly Link[]): Record<string, string> {
  const filled = links.filter(({ address }) => address.trim() !== "");
  return Object.fromEntries(
    filled.map(({ number, address, priority }) => [
      `link${number}`,
      priority.trim() === "" ? address.trim() : `${address.trim()},priority=${priority.trim()}`,
    ]),
  );
}

/** Returns whether an address is within a CIDR's network. Returns false if one is IPv4 and the other IPv6. */
export function isInNetwork(cidr: string, address: string): boolean {
  const [network = "", length = ""] = cidr.split("/");
  const [networkBits, addressBits] = [bitsOf(network), bitsOf(address)];
  if (networkBits === undefined || addressBits === undefined || networkBits.length !== addressBits.length)
    return false;
  return networkBits.slice(0, Number(length)) === addressBits.slice(0, Number(length));
}

/** Returns an IP address as a string of bits, or undefined if it is invalid. */
function bitsOf(address: string): string | undefined {
  if (/^\d+(\.\d+){3}$/.test(address))
    return address
      .split(".")
      .map((part) => bits(Number(part), 8))
      .join("");
  if (!address.includes(":")) return undefined;
  const [head = "", tail] = address.toLowerCase().split("::");
  const [left, right] = [head, tail ?? ""].map((part) => part.split(":").filter(Boolean));
  const missing = tail === undefined ? 0 : 8 - (left?.length ?? 0) - (right?.length ?? 0);
  const groups = [...(left ?? []), ...Array<string>(Math.max(0, missing)).fill("0"), ...(right ?? [])];
  if (groups.length !== 8) return undefined;
  return groups.map((group) => bits(Number.parseInt(group, 16), 16)).join("");
}

const bits = (value: number, width: number): string => value.toString(2).padStart(width, "0");

/**
 * Returns the address to preselect for link 0 of a new cluster: the first of `hints` that the node has, else
 * its address on the way to the gateway, else its first address. Empty if the node lists no address.
 */
export function firstLinkAddress(rows: readonly NetworkRow[], hints: readonly string[]): string {
  const addresses = nodeAddresses(rows).filter(({ address }) => !isLoopback(address));
  const hinted = hints.find((hint) => addresses.some(({ address }) => address === hint));
  const routed = addresses.find(({ iface }) => rows.some((row) => row.iface === iface && row.gateway));
  return hinted ?? (routed ?? addresses[0])?.address ?? "";
}
