/** Converts a node's interfaces to texts for the table, and converts between their form and the API. Pure. */

import type { Parameters } from "../api/client";
import type { InterfaceRow } from "../api/network";

export const CREATABLE_TYPES = ["bridge", "vlan", "bond"] as const;
export type CreatableType = (typeof CREATABLE_TYPES)[number];

export const BOND_MODES = [
  "balance-rr",
  "active-backup",
  "balance-xor",
  "broadcast",
  "802.3ad",
  "balance-tlb",
  "balance-alb",
] as const;
export const HASH_POLICIES = ["layer2", "layer2+3", "layer3+4"] as const;

/** The values in the form. Numbers are kept as strings. */
export interface InterfaceForm {
  iface: string;
  type: string;
  autostart: boolean;
  cidr: string;
  gateway: string;
  cidr6: string;
  gateway6: string;
  bridge_ports: string;
  bridge_vlan_aware: boolean;
  bridge_vids: string;
  slaves: string;
  bond_mode: string;
  "bond-primary": string;
  bond_xmit_hash_policy: string;
  "vlan-id": string;
  "vlan-raw-device": string;
  mtu: string;
  comments: string;
}

const TEXTS = [
  "cidr",
  "gateway",
  "cidr6",
  "gateway6",
  "bridge_vids",
  "bond_mode",
  "bond-primary",
  "bond_xmit_hash_policy",
  "vlan-id",
  "vlan-raw-device",
  "mtu",
  "comments",
] as const;
const LISTS = ["bridge_ports", "slaves"] as const;
/** The settings that only one kind of interface has. */
const TYPE_OF_SETTING: Readonly<Record<string, string>> = {
  bridge_ports: "bridge",
  bridge_vlan_aware: "bridge",
  bridge_vids: "bridge",
  slaves: "bond",
  bond_mode: "bond",
  "bond-primary": "bond",
  bond_xmit_hash_policy: "bond",
  "vlan-id": "vlan",
  "vlan-raw-device": "vlan",
};

/** Returns the form of an existing interface. */
export function formOf(row: InterfaceRow): InterfaceForm {
  const text = (key: keyof InterfaceRow) =>
    row[key] === undefined ? "" : String(row[key]).replace(/\n$/, "");
  const texts = Object.fromEntries([...TEXTS, ...LISTS].map((key) => [key, text(key)]));
  return {
    ...(texts as unknown as InterfaceForm),
    iface: row.iface,
    type: row.type,
    // Kvorum 0.6 reports the kernel's default as a number. Saving the form must not configure it.
    mtu: Object.is(row.mtu, 1500) ? "" : text("mtu"),
    autostart: isOn(row.autostart),
    bridge_vlan_aware: isOn(row.bridge_vlan_aware),
  };
}

/** Returns the form of a new interface, with a free name. */
export function newForm(type: CreatableType, rows: readonly InterfaceRow[]): InterfaceForm {
  const empty = formOf({ iface: freeName(type, rows), type });
  return { ...empty, autostart: true, bond_mode: type === "bond" ? "balance-rr" : "" };
}

/** Returns the parameters to create the interface. */
export function createParameters(form: InterfaceForm): Parameters {
  return { ...settings(form), iface: form.iface };
}

/** Returns the parameters to change `row`. Settings that were emptied are deleted. */
export function updateParameters(form: InterfaceForm, row: InterfaceRow): Parameters {
  const before = formOf(row);
  const emptied = [...TEXTS, ...LISTS].filter(
    (key) => form[key].trim() === "" && before[key] !== "" && key !== "bridge_ports",
  );
  const flags = (["autostart", "bridge_vlan_aware"] as const).filter((key) => before[key] && !form[key]);
  const deleted = [...emptied, ...flags];
  const noPorts = before.bridge_ports !== "" && form.bridge_ports.trim() === "" ? { bridge_ports: "" } : {};
  return { ...settings(form), ...noPorts, delete: deleted.length > 0 ? deleted.join(",") : undefined };
}

function settings(form: InterfaceForm): Record<string, string | number> {
  const applies = (key: string) => TYPE_OF_SETTING[key] === undefined || TYPE_OF_SETTING[key] === form.type;
  const texts = TEXTS.filter((key) => applies(key) && form[key].trim() !== "").map((key) => [
    key,
    form[key].trim(),
  ]);
  const lists = LISTS.filter((key) => applies(key) && form[key].trim() !== "").map((key) => [
    key,
    form[key]
      .trim()
      .split(/[\s,;]+/)
      .join(" "),
  ]);
  const flags = (["autostart", "bridge_vlan_aware"] as const)
    .filter((key) => applies(key) && form[key])
    .map((key) => [key, 1]);
  return {
    type: form.type,
    ...(Object.fromEntries([...texts, ...lists, ...flags]) as Record<string, string | number>),
  };
}

/**
 * Returns what an interface is built from: a bridge's ports, a bond's slaves and mode, or a VLAN's device and
 * tag.
 */
export function componentsText(row: InterfaceRow): string {
  if (row.type === "bond") return [row.slaves, row.bond_mode].filter(Boolean).join(" · ");
  if (row.type === "vlan") {
    const [raw, tag] = row.iface.includes(".") ? row.iface.split(/\.(?=\d+$)/) : [];
    return [row["vlan-raw-device"] ?? raw, row["vlan-id"] ?? tag].filter(Boolean).join(" · ");
  }
  return row.bridge_ports ?? "";
}

/**
 * Returns an interface's IPv4 and IPv6 addresses.
 * For a dynamic address, it returns the method, such as `dhcp`.
 */
export function addressesOf(row: InterfaceRow): string[] {
  const ipv4 =
    row.cidr ?? (row.method && !["manual", "static"].includes(row.method) ? row.method : undefined);
  const ipv6 =
    row.cidr6 ??
    (row.method6 && !["manual", "static"].includes(row.method6) ? `IPv6 ${row.method6}` : undefined);
  return [ipv4, ipv6].filter((text): text is string => Boolean(text));
}

export type Tone = "added" | "gone" | "place" | "same";

/** Returns the lines of a diff, without the `---` and `+++` header lines. */
export function diffLines(changes: string): { text: string; tone: Tone }[] {
  return changes
    .split("\n")
    .filter((line) => line !== "" && !/^(---|\+\+\+) /.test(line))
    .map((text) => ({
      text,
      tone: text.startsWith("+")
        ? "added"
        : text.startsWith("-")
          ? "gone"
          : text.startsWith("@@")
            ? "place"
            : "same",
    }));
}

export function isOn(flag: unknown): boolean {
  return flag === true || flag === 1 || flag === "1";
}

function freeName(type: CreatableType, rows: readonly InterfaceRow[]): string {
  const prefix = { bridge: "vmbr", bond: "bond", vlan: "" }[type];
  if (prefix === "") return "";
  const taken = new Set(rows.map(({ iface }) => iface));
  let number = 0;
  while (taken.has(`${prefix}${number}`)) number += 1;
  return `${prefix}${number}`;
}
