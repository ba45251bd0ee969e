/**
 * Turns a guest's settings into one row for each device, with its values now and after the next start. Pure.
 */

import type { PendingRow } from "../api/guest";

export type DeviceKind =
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

export interface Device {
  kind: DeviceKind;
  /** The setting that identifies the device, such as `scsi0` or `memory`. */
  key: string;
  /** The current settings; undefined if the device will be added at the next start. */
  current: Values | undefined;
  /** The settings after the next start; undefined if the device will be removed. */
  next: Values | undefined;
  /** The settings that will change at the next start. */
  pendingKeys: string[];
}

/** Says which settings of a type of guest are devices. */
export interface Layout {
  /** The devices that every such guest has, and the settings of each. */
  builtIn: readonly (readonly [kind: DeviceKind, ...keys: string[]])[];
  kindOf: (row: PendingRow) => DeviceKind | undefined;
}

/** The devices that every VM has. */
export const BUILT_IN: Layout["builtIn"] = [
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
const ORDER: readonly DeviceKind[] = ["cd", "cloudinit", "disk", "nic", "serial", "other", "unused"];

/** Returns the rows of the hardware table in display order. */
export function devicesOf(
  rows: readonly PendingRow[],
  layout: Layout = { builtIn: BUILT_IN, kindOf },
): Device[] {
  const builtIn = layout.builtIn.map(([kind, ...keys]) => {
    const deviceRows = rows.filter(({ key }) => keys.includes(key));
    return {
      kind,
      key: keys[0] ?? "",
      current: valuesOf(deviceRows, "current"),
      next: valuesOf(deviceRows, "next"),
      pendingKeys: pendingKeysOf(deviceRows),
    };
  });
  const devices = rows.flatMap((row): Device[] => {
    const kind = layout.kindOf(row);
    if (kind === undefined) return [];
    const [current, next] = [valuesOf([row], "current"), valuesOf([row], "next")];
    const ifPresent = (settings: Values) => (row.key in settings ? settings : undefined);
    return [
      {
        kind,
        key: row.key,
        current: ifPresent(current),
        next: ifPresent(next),
        pendingKeys: pendingKeysOf([row]),
      },
    ];
  });
  const rank = ({ kind }: Device) => ORDER.indexOf(kind);
  const isRoot = ({ key }: Device) => Number(key === "rootfs");
  devices.sort(
    (a, b) =>
      rank(a) - rank(b) || isRoot(b) - isRoot(a) || a.key.localeCompare(b.key, "en", { numeric: true }),
  );
  return [...builtIn, ...devices];
}

/** Returns all settings as they will be after the next start. */
export function nextSettingsOf(rows: readonly PendingRow[]): Values {
  return valuesOf(rows, "next");
}

/** Returns whether a device has changes that take effect at the next start. */
export function hasPendingChanges(device: Device): boolean {
  return device.pendingKeys.length > 0;
}

/** Returns whether this kind of device has a dialog for editing it. */
export function hasDialog(kind: DeviceKind): boolean {
  return kind !== "other" && kind !== "cloudinit" && kind !== "serial" && kind !== "unused";
}

/**
 * Returns whether a device's volume can be moved to another storage.
 * This is true of disks, EFI disks and TPM states.
 */
export function isMovable(device: Device): boolean {
  return device.kind === "disk" || /^(efidisk|tpmstate)0$/.test(device.key);
}

/** Returns whether the guest has a cloud-init drive. */
export function hasCloudInit(rows: readonly PendingRow[]): boolean {
  return rows.some((row) => kindOf(row) === "cloudinit");
}

/** Returns the keys of all present and pending settings. */
export function usedKeysOf(rows: readonly PendingRow[]): string[] {
  return rows.map(({ key }) => key);
}

function kindOf({ key, value, pending }: PendingRow): DeviceKind | undefined {
  const text = String(pending ?? value ?? "");
  if (DRIVE.test(key))
    return CLOUD_INIT.test(text) ? "cloudinit" : text.includes("media=cdrom") ? "cd" : "disk";
  if (/^net\d+$/.test(key)) return "nic";
  if (/^serial\d+$/.test(key)) return "serial";
  if (/^unused\d+$/.test(key)) return "unused";
  return OTHER.test(key) ? "other" : undefined;
}

function valuesOf(rows: readonly PendingRow[], when: "current" | "next"): Values {
  const settings: Record<string, string> = {};
  for (const row of rows) {
    const value = when === "current" ? row.value : row.delete ? undefined : (row.pending ?? row.value);
    if (value !== undefined) settings[row.key] = String(value);
  }
  return settings;
}

function pendingKeysOf(rows: readonly PendingRow[]): string[] {
  return rows.filter((row) => row.delete || row.pending !== undefined).map(({ key }) => key);
}
