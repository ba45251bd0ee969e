/** Turns a guest's settings into one row for each device, with its values now and after the next start. Pure. */

import type { PendingRow } from "../api/guest";

export type Kind =
  | "memory"
  | "cpu"
  | "bios"
  | "vga"
  | "machine"
  | "scsihw"
  | "cd"
  | "cloudinit"
  | "disk"
  | "nic"
  | "serial"
  | "unused"
  | "other";

/** The settings by key, as texts. */
export type Values = Readonly<Record<string, string>>;

export interface Part {
  kind: Kind;
  /** The setting that identifies the device, such as `scsi0` or `memory`. */
  key: string;
  /** Its present settings; undefined if it will be added at the next start. */
  now: Values | undefined;
  /** Its settings after the next start; undefined if it will be removed. */
  then: Values | undefined;
  /** The settings that will change at the next start. */
  waiting: string[];
}

/** The parts that every guest has, and the settings of each. */
export const FIXED: readonly (readonly [kind: Kind, ...keys: string[]])[] = [
  ["memory", "memory", "balloon", "shares"],
  ["cpu", "cores", "sockets", "cpu", "vcpus", "cpulimit", "cpuunits", "affinity", "numa"],
  ["bios", "bios"],
  ["vga", "vga"],
  ["machine", "machine"],
  ["scsihw", "scsihw"],
];

const DRIVE = /^(ide|sata|scsi|virtio)\d+$/;
const CLOUD_INIT = /cloudinit/;
const OTHER = /^(efidisk|tpmstate|usb|hostpci|rng|audio|virtiofs|parallel|numa)\d+$/;
const ORDER: readonly Kind[] = ["cd", "cloudinit", "disk", "nic", "serial", "other", "unused"];

/** Returns the rows of the hardware table in display order. */
export function partsOf(rows: readonly PendingRow[]): Part[] {
  const fixed = FIXED.map(([kind, ...keys]) => {
    const own = rows.filter(({ key }) => keys.includes(key));
    return { kind, key: keys[0] ?? "", now: values(own, "now"), then: values(own, "then"), waiting: waiting(own) };
  });
  const devices = rows.flatMap((row): Part[] => {
    const kind = kindOf(row);
    if (kind === undefined) return [];
    const [now, then] = [values([row], "now"), values([row], "then")];
    const here = (found: Values) => (row.key in found ? found : undefined);
    return [{ kind, key: row.key, now: here(now), then: here(then), waiting: waiting([row]) }];
  });
  const rank = ({ kind }: Part) => ORDER.indexOf(kind);
  devices.sort((a, b) => rank(a) - rank(b) || a.key.localeCompare(b.key, "en", { numeric: true }));
  return [...fixed, ...devices];
}

/** Returns all settings as they will be after the next start. */
export function settingsThen(rows: readonly PendingRow[]): Values {
  return values(rows, "then");
}

/** Returns whether a device has changes that take effect at the next start. */
export function waits(part: Part): boolean {
  return part.waiting.length > 0;
}

/** Returns whether this kind of device has a dialog for editing it. */
export function hasDialog(kind: Kind): boolean {
  return kind !== "other" && kind !== "cloudinit" && kind !== "serial" && kind !== "unused";
}

/** Returns whether a device's volume can be moved to another storage. This is true of disks, EFI disks and TPM states. */
export function movable(part: Part): boolean {
  return part.kind === "disk" || /^(efidisk|tpmstate)0$/.test(part.key);
}

/** Returns whether the guest has a cloud-init drive. */
export function hasCloudInit(rows: readonly PendingRow[]): boolean {
  return rows.some((row) => kindOf(row) === "cloudinit");
}

/** Returns the keys of all present and pending settings. */
export function takenKeys(rows: readonly PendingRow[]): string[] {
  return rows.map(({ key }) => key);
}

function kindOf({ key, value, pending }: PendingRow): Kind | undefined {
  const text = String(pending ?? value ?? "");
  if (DRIVE.test(key)) return CLOUD_INIT.test(text) ? "cloudinit" : text.includes("media=cdrom") ? "cd" : "disk";
  if (/^net\d+$/.test(key)) return "nic";
  if (/^serial\d+$/.test(key)) return "serial";
  if (/^unused\d+$/.test(key)) return "unused";
  return OTHER.test(key) ? "other" : undefined;
}

function values(rows: readonly PendingRow[], when: "now" | "then"): Values {
  const found: Record<string, string> = {};
  for (const row of rows) {
    const value = when === "now" ? row.value : row.delete ? undefined : (row.pending ?? row.value);
    if (value !== undefined) found[row.key] = String(value);
  }
  return found;
}

function waiting(rows: readonly PendingRow[]): string[] {
  return rows.filter((row) => row.delete || row.pending !== undefined).map(({ key }) => key);
}
