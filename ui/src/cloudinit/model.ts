/** The rows of a guest's cloud-init settings. Pure. */

import type { PendingRow } from "../api/guest";
import { printProperties, readProperties } from "../guest/properties";

/**
 * The settings that are shown for every guest, in order.
 * One row for each network card's addresses follows them.
 */
export const COMMON_KEYS = [
  "ciuser",
  "cipassword",
  "sshkeys",
  "searchdomain",
  "nameserver",
  "ciupgrade",
] as const;
export type CommonKey = (typeof COMMON_KEYS)[number];

export interface CloudRow {
  key: string;
  value: string | undefined;
  /** The value that the drive will have once it is regenerated; undefined if it stays the same. */
  pending: string | undefined;
  /** Whether the setting is removed when the drive is regenerated. */
  deleted: boolean;
}

/**
 * Returns the table's rows.
 * `settings` is the guest's configuration, and `drive` is the content of its cloud-init drive.
 */
export function rowsOf(settings: Readonly<Record<string, string>>, drive: readonly PendingRow[]): CloudRow[] {
  const nics = Object.keys(settings)
    .filter((key) => /^net\d+$/.test(key))
    .sort((a, b) => Number(a.slice(3)) - Number(b.slice(3)));
  const keys = [...COMMON_KEYS, ...nics.map((key) => `ipconfig${key.slice(3)}`)];
  return keys.map((key) => {
    const row = drive.find((entry) => entry.key === key);
    const text = (value: string | number | undefined) => (value === undefined ? undefined : String(value));
    return {
      key,
      value: text(row?.value) ?? (row ? undefined : settings[key]),
      pending: text(row?.pending),
      deleted: Boolean(row?.delete),
    };
  });
}

/** Returns whether the cloud-init drive is out of date with the settings. */
export function isOutdated(drive: readonly PendingRow[]): boolean {
  return drive.some((row) => row.pending !== undefined || row.delete);
}

/** Decodes the setting `sshkeys`, which is percent-encoded. */
export function readKeys(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function printKeys(text: string): string {
  const lines = text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
  return encodeURIComponent(lines.join("\n"));
}

/**
 * Returns a one-line summary of SSH keys.
 * It names each key by its comment, or by its type if it has no comment.
 */
export function summarizeKeys(text: string): string {
  return readKeys(text)
    .split("\n")
    .filter((line) => line.trim() !== "" && !line.startsWith("#"))
    .map((line) => line.split(" ").slice(2).join(" ") || line.split(" ")[0])
    .join(", ");
}

export interface Addresses {
  mode4: "none" | "dhcp" | "static";
  ip: string;
  gw: string;
  mode6: "none" | "dhcp" | "auto" | "static";
  ip6: string;
  gw6: string;
}

export function readAddresses(text: string): Addresses {
  const { ip = "", gw = "", ip6 = "", gw6 = "" } = readProperties(text, "");
  return {
    mode4: ip === "" ? "none" : ip === "dhcp" ? "dhcp" : "static",
    ip: ip === "dhcp" ? "" : ip,
    gw,
    mode6: ip6 === "" ? "none" : ip6 === "dhcp" || ip6 === "auto" ? ip6 : "static",
    ip6: ip6 === "dhcp" || ip6 === "auto" ? "" : ip6,
    gw6,
  };
}

export function printAddresses({ mode4, ip, gw, mode6, ip6, gw6 }: Addresses): string {
  const ipv4 = mode4 === "static" ? { ip: ip.trim(), gw: gw.trim() } : mode4 === "dhcp" ? { ip: "dhcp" } : {};
  const ipv6 =
    mode6 === "static" ? { ip6: ip6.trim(), gw6: gw6.trim() } : mode6 === "none" ? {} : { ip6: mode6 };
  return printProperties({ ...ipv4, ...ipv6 }, "");
}
