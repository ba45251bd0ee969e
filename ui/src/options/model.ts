/** The options of a guest: their kinds, and their rows in the list. Pure. */

export type OptionKind = "text" | "flag" | "choice" | "boot" | "notes";

export interface OptionRow {
  key: string;
  kind: OptionKind;
  /** The default value of a flag. */
  standard?: "0" | "1";
  words?: readonly string[];
}

export const OPTIONS = [
  { key: "name", kind: "text" },
  { key: "description", kind: "notes" },
  { key: "tags", kind: "text" },
  { key: "onboot", kind: "flag", standard: "0" },
  { key: "startup", kind: "text" },
  {
    key: "ostype",
    kind: "choice",
    words: ["l26", "l24", "win11", "win10", "win8", "win7", "wvista", "w2k8", "w2k3", "w2k", "wxp", "solaris", "other"],
  },
  { key: "boot", kind: "boot" },
  { key: "agent", kind: "flag", standard: "0" },
  { key: "protection", kind: "flag", standard: "0" },
  { key: "hotplug", kind: "text" },
  { key: "acpi", kind: "flag", standard: "1" },
  { key: "tablet", kind: "flag", standard: "1" },
  { key: "localtime", kind: "flag", standard: "0" },
  { key: "reboot", kind: "flag", standard: "1" },
] as const satisfies readonly OptionRow[];

export type OptionKey = (typeof OPTIONS)[number]["key"];

/** Returns whether a flag is on. Options that follow the flag, as in the setting `agent`, are ignored. */
export function isOn(value: string | undefined, standard: string | undefined): boolean {
  const word = (value ?? standard ?? "0").replace(/^enabled=/, "").split(",")[0];
  return word === "1" || word === "on" || word === "yes" || word === "true";
}

/** Returns the setting with the flag changed. Options that follow it are kept. */
export function turned(value: string | undefined, on: boolean): string {
  const rest = (value ?? "").split(",").slice(1);
  return [on ? "1" : "0", ...rest].join(",");
}

const BOOTABLE = /^(ide|sata|scsi|virtio|net)\d+$/;

/** Returns all bootable devices. The devices in the boot order come first, and have `on` set. */
export function bootDevices(settings: Readonly<Record<string, string>>): { key: string; on: boolean }[] {
  const all = Object.keys(settings)
    .filter((key) => BOOTABLE.test(key))
    .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const chosen = /(?:^|,)order=([^,]*)/.exec(settings.boot ?? "")?.[1]?.split(";");
  const order = chosen?.filter((key) => key in settings) ?? (settings.boot ? [] : standardOrder(all, settings));
  const others = all.filter((key) => !order.includes(key));
  return [...order.map((key) => ({ key, on: true })), ...others.map((key) => ({ key, on: false }))];
}

/** Returns the default boot order: the first disk, all CD drives, and the first network card. */
function standardOrder(all: readonly string[], settings: Readonly<Record<string, string>>): string[] {
  const isCd = (key: string) => settings[key]?.includes("media=cdrom") ?? false;
  const drives = all.filter((key) => !key.startsWith("net"));
  return [drives.find((key) => !isCd(key)), ...drives.filter(isCd), all.find((key) => key.startsWith("net"))].filter((key) => key !== undefined);
}

/** Returns the value of the setting `boot` for these devices. */
export function bootOrder(devices: readonly { key: string; on: boolean }[]): string {
  return `order=${devices.filter(({ on }) => on).map(({ key }) => key).join(";")}`;
}
