/** Describes a guest's device in words. Pure. */

import { readNic, readProperties } from "../guest/properties";
import type { Dictionary } from "../i18n/en";
import type { DeviceKind, Device, Values } from "./model";

/** Returns the description of a device for the list. `settings` are those of the device. */
export function describe(kind: DeviceKind, key: string, settings: Values, t: Dictionary): string {
  const value = settings[key] ?? "";
  switch (kind) {
    case "memory":
      return describeMemory(settings, t);
    case "cpu":
      return describeCpu(settings, t);
    case "bios":
      return value === "ovmf" ? "OVMF (UEFI)" : `SeaBIOS${defaultSuffix(value, t)}`;
    case "vga":
      return value === "" ? `std${defaultSuffix(value, t)}` : value;
    case "machine":
      return value === "" ? `pc${defaultSuffix(value, t)}` : value;
    case "scsihw":
      return value === "" ? `lsi${defaultSuffix(value, t)}` : value;
    case "cd":
    case "cloudinit":
      return driveFile(value) === "none" ? t.hardware.emptyDrive : driveFile(value);
    case "disk":
      return describeDisk(value);
    case "nic":
      return describeNic(value, t);
    default:
      return value;
  }
}

/** Describes a device for a summary, without volume ids and options. Returns "" for the other devices. */
export function describePlainly({ kind, key, current = {} }: Device, t: Dictionary): string {
  const value = current[key] ?? "";
  const [file, { size }] = [driveFile(value), readProperties(value, "file")];
  const storage = /^([^:/]+):/.exec(file)?.[1];
  switch (kind) {
    case "memory":
      return describeMemory(current, t);
    case "cpu":
      return String(current.vcpus ?? Number(current.cores ?? 1) * Number(current.sockets ?? 1));
    case "cd":
      return file === "none" ? t.hardware.emptyDrive : file.replace(/^.*[:/]/, "");
    case "disk":
      return [size && formatSize(size), storage ? t.guest.onNode(storage) : file].filter(Boolean).join(" ");
    case "nic": {
      const { mac, options } = readNic(value);
      const { bridge, tag, link_down } = options;
      return [bridge ?? t.hardware.nat, tag && `VLAN ${tag}`, mac, link_down === "1" && t.hardware.unplugged]
        .filter(Boolean)
        .join(", ");
    }
    default:
      return "";
  }
}

/** Returns the name of a device's kind, without its number. */
export function nameOf({ kind, key }: Pick<Device, "kind" | "key">, t: Dictionary): string {
  const otherNames = t.hardware.others as Readonly<Record<string, string>>;
  return (kind === "other" && otherNames[key.replace(/\d+$/, "")]) || t.hardware.kinds[kind];
}

/** Returns the file of a drive: the name of a volume, or `none`. */
export function driveFile(value: string): string {
  return readProperties(value, "file").file ?? value;
}

function defaultSuffix(value: string, t: Dictionary): string {
  return value === "" ? ` (${t.hardware.standard})` : "";
}

function describeMemory(settings: Values, t: Dictionary): string {
  const memory = readProperties(settings.memory ?? "512", "current").current ?? "512";
  const total = formatMib(memory);
  if (settings.balloon === "0") return `${total}, ${t.hardware.noBalloon}`;
  const { balloon = memory } = settings;
  return Number(balloon) < Number(memory) ? t.hardware.from(formatMib(balloon), total) : total;
}

export function formatMib(text: string): string {
  const number = Number(text);
  return number >= 1024 && number % 256 === 0 ? `${number / 1024} GiB` : `${text} MiB`;
}

function describeCpu(settings: Values, t: Dictionary): string {
  const [cores, sockets] = [Number(settings.cores ?? 1), Number(settings.sockets ?? 1)];
  const model = readProperties(settings.cpu ?? "", "cputype").cputype;
  const extras = ["vcpus", "cpulimit", "cpuunits", "affinity"].flatMap((key) => {
    const value = settings[key];
    return value === undefined ? [] : [`${key} ${value}`];
  });
  return [t.hardware.cpus(cores * sockets, sockets, cores), model, ...extras].filter(Boolean).join(", ");
}

export function describeDisk(value: string): string {
  const { file = "", size, ...options } = readProperties(value, "file");
  const rest = Object.entries(options)
    .filter(([key]) => key !== "media")
    .map(([key, option]) => (option === "1" || option === "on" ? key : `${key} ${option}`));
  // STORAGE:SIZE asks for a new disk. With the size 0, the disk is imported.
  const [, storage, gib] = /^([^:]+):([\d.]+)$/.exec(file) ?? [];
  return [storage ?? file, Number(gib) > 0 && `${gib ?? ""} GiB`, size && formatSize(size), ...rest]
    .filter(Boolean)
    .join(", ");
}

/** Converts `8G` to `8 GiB`. An imported disk has an odd size in bytes or KiB, which is rounded to MiB. */
export function formatSize(size: string): string {
  const match = /^([\d.]+)([KMGT]?)$/.exec(size);
  const mib = /^\d+K?$/.test(size) ? parseInt(size) / (size.endsWith("K") ? 1024 : 1024 ** 2) : 0;
  if (mib >= 2) return formatMib(String(Math.round(mib)));
  return match ? `${match[1] ?? ""} ${match[2] ?? ""}${match[2] ? "iB" : "B"}` : size;
}

function describeNic(value: string, t: Dictionary): string {
  const { model, mac, options } = readNic(value);
  const { bridge, firewall, link_down, tag, rate, ...rest } = options;
  return [
    model,
    mac,
    bridge === undefined ? t.hardware.nat : t.hardware.onBridge(bridge),
    tag && `VLAN ${tag}`,
    rate && `${rate} MB/s`,
    ...Object.entries(rest).map(([key, option]) => `${key} ${option}`),
    firewall === "0" && t.hardware.unfiltered,
    link_down === "1" && t.hardware.unplugged,
  ]
    .filter(Boolean)
    .join(", ");
}
