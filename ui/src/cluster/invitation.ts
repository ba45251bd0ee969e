/**
 * Writes and parses the text that a user copies from a cluster member to the joining node. The text is either
 * the join information (JSON in base64) or a join token. A token also replaces the password.
 */

import type { JoinAnswer } from "../api/types";

export interface Invitation {
  address: string;
  fingerprint: string;
  /** The member's addresses, by link number. */
  links: ReadonlyMap<number, string>;
  /** The cluster's name, if it is known. */
  cluster: string | undefined;
  /** The join token; undefined if the text was join information. */
  token: string | undefined;
}

const TOKEN_PREFIX = "kvorum-join-";
const RING = /^ring(\d)_addr$/;
const FINGERPRINT = /^([0-9A-F]{2}:){31}[0-9A-F]{2}$/i;

/**
 * Returns the join information as text to copy. It tells the joining node to contact `answer.preferred_node`.
 */
export function informationText(answer: JoinAnswer): string {
  const node = answer.nodelist.find(({ name }) => name === answer.preferred_node);
  const links = linksOf(node ?? {});
  const { interface: interfaces, ...totem } = answer.totem;
  const information = {
    ipAddress: node?.pve_addr,
    fingerprint: node?.pve_fp,
    peerLinks: Object.fromEntries(links),
    ring_addr: [...links.values()],
    totem: { ...totem, interface: interfaces },
  };
  return btoa(String.fromCharCode(...new TextEncoder().encode(JSON.stringify(information))));
}

/** Returns the addresses of a node by link. */
export function linksOf(node: Readonly<Record<string, unknown>>): Map<number, string> {
  const links = new Map<number, string>();
  for (const [key, value] of Object.entries(node)) {
    const number = RING.exec(key)?.[1];
    if (number !== undefined && typeof value === "string") links.set(Number(number), value);
  }
  return new Map([...links].sort(([a], [b]) => a - b));
}

/**
 * Parses pasted join information or a join token.
 * Returns undefined if the text is incomplete or is something else.
 */
export function readInvitation(text: string): Invitation | undefined {
  const encoded = text.replace(/\s+/g, "");
  try {
    return encoded.startsWith(TOKEN_PREFIX) ? readToken(encoded) : readInformation(encoded);
  } catch {
    return undefined;
  }
}

function readInformation(encoded: string): Invitation | undefined {
  const information: unknown = JSON.parse(
    new TextDecoder("utf-8", { fatal: true }).decode(decodeBase64(encoded)),
  );
  if (!isRecord(information)) return undefined;
  const { ipAddress: address, fingerprint, peerLinks, ring_addr: rings, totem } = information;
  if (typeof address !== "string" || typeof fingerprint !== "string" || !FINGERPRINT.test(fingerprint))
    return undefined;
  const entries = isRecord(peerLinks)
    ? Object.entries(peerLinks)
    : Array.isArray(rings)
      ? Object.entries(rings)
      : [];
  const links = new Map<number, string>();
  for (const [number, value] of entries) if (/^[0-7]$/.test(number)) links.set(Number(number), String(value));
  const cluster = isRecord(totem) && typeof totem.cluster_name === "string" ? totem.cluster_name : undefined;
  return { address, fingerprint: fingerprint.toUpperCase(), links, cluster, token: undefined };
}

/**
 * Parses a join token.
 * It encodes the MessagePack array [1, address, certificate digest, {link: address}, secret].
 */
function readToken(encoded: string): Invitation | undefined {
  const reader = new MessagePackReader(
    decodeBase64(encoded.slice(TOKEN_PREFIX.length).replaceAll("-", "+").replaceAll("_", "/")),
  );
  const [version, address, digest, links, secret] = reader.list();
  if (version !== 1 || typeof address !== "string" || !(links instanceof Map)) return undefined;
  if (!(digest instanceof Uint8Array) || digest.length !== 32) return undefined;
  if (!(secret instanceof Uint8Array) || secret.length !== 16) return undefined;
  const fingerprint = [...digest]
    .map((byte) => byte.toString(16).padStart(2, "0"))
    .join(":")
    .toUpperCase();
  const addresses = new Map<number, string>();
  for (const [number, value] of links) {
    if (typeof number === "number" && typeof value === "string") addresses.set(number, value);
  }
  return { address, fingerprint, links: addresses, cluster: undefined, token: encoded };
}

type Packed = number | string | Uint8Array | Map<Packed, Packed> | Packed[];

/** Decodes the parts of MessagePack that tokens use. Throws on anything else. */
class MessagePackReader {
  private offset = 0;
  constructor(private readonly bytes: Uint8Array) {}

  list(): Packed[] {
    const value = this.value();
    if (!Array.isArray(value) || this.offset !== this.bytes.length)
      throw new Error("no list, or more than one");
    return value;
  }

  private value(): Packed {
    const kind = this.byte();
    if (kind < 0x80) return kind;
    if (kind < 0x90)
      return new Map(Array.from({ length: kind & 15 }, () => [this.value(), this.value()] as const));
    if (kind < 0xa0) return Array.from({ length: kind & 15 }, () => this.value());
    if (kind < 0xc0) return this.text(kind & 31);
    if (kind === 0xc4) return this.take(this.byte());
    if (kind === 0xd9) return this.text(this.byte());
    throw new Error(`kind ${kind} is not expected`);
  }

  private byte(): number {
    const [byte] = this.take(1);
    return byte ?? 0;
  }

  private text(length: number): string {
    return new TextDecoder("utf-8", { fatal: true }).decode(this.take(length));
  }

  private take(length: number): Uint8Array {
    if (this.offset + length > this.bytes.length) throw new Error("cut off");
    this.offset += length;
    return this.bytes.slice(this.offset - length, this.offset);
  }
}

function decodeBase64(base64: string): Uint8Array {
  return Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
