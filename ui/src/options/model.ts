/** The options of a guest: their kinds, and their rows in the list. Pure. */

import type { GuestType } from "../api/paths";

export type OptionKind = "text" | "flag" | "choice" | "boot" | "notes" | "features" | "variables" | "startup";

export const OPTION_GROUPS = ["general", "start", "system"] as const;

export interface OptionRow {
  key: string;
  group: (typeof OPTION_GROUPS)[number];
  kind: OptionKind;
  /** The default value of a flag, if it is fixed. Ask `defaultOf`. */
  defaultValue?: "0" | "1";
  choices?: readonly string[];
}

const COMMON = [
  { key: "description", group: "general", kind: "notes" },
  { key: "tags", group: "general", kind: "text" },
  { key: "onboot", group: "start", kind: "flag", defaultValue: "0" },
  { key: "startup", group: "start", kind: "startup" },
  { key: "protection", group: "general", kind: "flag", defaultValue: "0" },
] as const;

const CONTAINER_OPTIONS = [
  { key: "hostname", group: "general", kind: "text" },
  ...COMMON,
  { key: "entrypoint", group: "start", kind: "text" },
  { key: "env", group: "start", kind: "variables" },
  { key: "features", group: "system", kind: "features" },
  { key: "nameserver", group: "system", kind: "text" },
  { key: "searchdomain", group: "system", kind: "text" },
  { key: "timezone", group: "system", kind: "text" },
  { key: "cmode", group: "system", kind: "choice", choices: ["tty", "console", "shell"] },
] as const satisfies readonly OptionRow[];

export const FEATURES = ["nesting", "keyctl", "fuse", "mknod"] as const;

const VM_OPTIONS = [
  { key: "name", group: "general", kind: "text" },
  ...COMMON,
  {
    key: "ostype",
    group: "system",
    kind: "choice",
    choices: [
      "l26",
      "l24",
      "win11",
      "win10",
      "win8",
      "win7",
      "wvista",
      "w2k8",
      "w2k3",
      "w2k",
      "wxp",
      "solaris",
      "other",
    ],
  },
  { key: "boot", group: "start", kind: "boot" },
  { key: "agent", group: "system", kind: "flag", defaultValue: "0" },
  { key: "hotplug", group: "system", kind: "text" },
  { key: "acpi", group: "system", kind: "flag", defaultValue: "1" },
  { key: "tablet", group: "system", kind: "flag", defaultValue: "1" },
  { key: "machine.layout", group: "system", kind: "choice", choices: ["kvorum", "pve"] },
  { key: "localtime", group: "system", kind: "flag" },
  { key: "reboot", group: "start", kind: "flag", defaultValue: "1" },
] as const satisfies readonly OptionRow[];

export type OptionKey = (typeof VM_OPTIONS | typeof CONTAINER_OPTIONS)[number]["key"];

export const OPTIONS: Record<GuestType, readonly (OptionRow & { key: OptionKey })[]> = {
  qemu: VM_OPTIONS,
  lxc: CONTAINER_OPTIONS,
};

/** Returns a flag's default. A Windows guest's clock is in local time. */
export function defaultOf(option: OptionRow, ostype: string | undefined): string | undefined {
  if (option.key === "localtime") return ostype?.startsWith("w") ? "1" : "0";
  return option.defaultValue;
}

/** Returns whether a flag is on. Options that follow the flag, as in the setting `agent`, are ignored. */
export function isOn(value: string | undefined, defaultValue: string | undefined): boolean {
  const flag = (value ?? defaultValue ?? "0").replace(/^enabled=/, "").split(",")[0];
  return flag === "1" || flag === "on" || flag === "yes" || flag === "true";
}

/** Returns the setting with the flag changed. Options that follow it are kept. */
export function withFlag(value: string | undefined, on: boolean): string {
  const rest = (value ?? "").split(",").slice(1);
  return [on ? "1" : "0", ...rest].join(",");
}

const BOOTABLE = /^(ide|sata|scsi|virtio|net)\d+$/;

/** Returns all bootable devices. The devices in the boot order come first, and have `on` set. */
export function bootDevices(settings: Readonly<Record<string, string>>): { key: string; on: boolean }[] {
  const bootable = Object.keys(settings)
    .filter((key) => BOOTABLE.test(key))
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const configured = /(?:^|,)order=([^,]*)/.exec(settings.boot ?? "")?.[1]?.split(";");
  const order =
    configured?.filter((key) => key in settings) ?? (settings.boot ? [] : defaultOrder(bootable, settings));
  const others = bootable.filter((key) => !order.includes(key));
  return [...order.map((key) => ({ key, on: true })), ...others.map((key) => ({ key, on: false }))];
}

/** Returns the default boot order: the first disk, all CD drives, and the first network card. */
function defaultOrder(bootable: readonly string[], settings: Readonly<Record<string, string>>): string[] {
  const isCd = (key: string) => settings[key]?.includes("media=cdrom") ?? false;
  const drives = bootable.filter((key) => !key.startsWith("net"));
  return [
    drives.find((key) => !isCd(key)),
    ...drives.filter(isCd),
    bootable.find((key) => key.startsWith("net")),
  ].filter((key) => key !== undefined);
}

/** Returns the value of the setting `boot` for these devices. */
export function bootOrder(devices: readonly { key: string; on: boolean }[]): string {
  return `order=${devices
    .filter(({ on }) => on)
    .map(({ key }) => key)
    .join(";")}`;
}
