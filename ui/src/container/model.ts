/** Describes a container's resources and network cards, and builds the settings of a new one. Pure. */

import type { CatalogueRow } from "../api/containers";
import type { Settings } from "../api/guest";
import { printProperties, readProperties } from "../guest/properties";
import { describeDisk, formatMib, formatSize } from "../hardware/describe";
import type { Device, DeviceKind, Layout, Values } from "../hardware/model";
import type { ContainerText } from "../i18n/containers";
import type { Dictionary } from "../i18n/en";

const KINDS: Readonly<Record<string, DeviceKind>> = {
  rootfs: "disk",
  mp: "disk",
  net: "nic",
  dev: "other",
  unused: "unused",
};

const familyOf = (key: string): string => key.replace(/\d+$/, "");

export const LAYOUT: Layout = {
  builtIn: [
    ["memory", "memory", "swap"],
    ["cpu", "cores", "cpulimit", "cpuunits"],
  ],
  kindOf: ({ key }) => KINDS[familyOf(key)],
};

/** The dialogs for a container's devices. */
export type Form = "memory" | "cpu" | "rootfs" | "mp" | "bind" | "dev" | "nic" | "unused";

export function formOf({ kind, key, current, next }: Device): Form {
  if (kind === "memory" || kind === "cpu" || kind === "nic" || kind === "unused") return kind;
  if (kind === "other") return "dev";
  if (key === "rootfs") return key;
  return readProperties((next ?? current)?.[key] ?? "", "volume").volume?.startsWith("/") ? "bind" : "mp";
}

/** Returns whether a device is the root volume that the last change of the image has replaced. */
export const isPrevious = ({ kind, key, current }: Device): boolean =>
  kind === "unused" && readProperties(current?.[key] ?? "", "volume").previous === "1";

export const formName = (form: Form, t: Dictionary, c: ContainerText): string =>
  form === "memory" || form === "cpu" || form === "nic" ? t.hardware.kinds[form] : c.kinds[form];

/** Returns a device in words. `settings` are those of the device. */
export function describe({ kind, key }: Device, settings: Values, t: Dictionary, c: ContainerText): string {
  const value = settings[key] ?? "";
  if (kind === "memory")
    return `${formatMib(settings.memory ?? "512")}, ${c.swap(formatMib(settings.swap ?? "512"))}`;
  if (kind === "cpu") {
    const { cores, ...limits } = settings;
    return [cores ? c.cores(Number(cores)) : c.allCores, ...pairs(limits)].join(", ");
  }
  if (kind === "nic") return describeCard(value, t, c);
  if (kind === "unused") return readProperties(value, "volume").volume ?? value;
  if (kind !== "disk") return value.replaceAll(",", ", ");
  const { mp, ...rest } = readProperties(value, "volume");
  return (mp === undefined ? "" : `${mp} ← `) + describeDisk(printProperties(rest, "volume"));
}

/** Returns a device for the summary, without volume ids and option names. */
export function describePlainly(device: Device, t: Dictionary, c: ContainerText): string {
  const { key, current = {} } = device;
  const { volume = "", mp, size, ...card } = readProperties(current[key] ?? "", "volume");
  const join = (...parts: (string | false | undefined)[]) => parts.filter(Boolean).join(", ");
  const storage = /^([^:/]+):/.exec(volume)?.[1];
  switch (formOf(device)) {
    case "memory":
      return describe(device, current, t, c);
    case "cpu":
      return current.cores ? c.cores(Number(current.cores)) : c.allCores;
    case "rootfs":
    case "mp":
      return join(
        mp,
        [size && formatSize(size), storage && t.guest.onNode(storage)].filter(Boolean).join(" "),
      );
    case "bind":
      return `${mp ?? ""} ← ${volume}`;
    case "dev":
      return card.path ?? volume;
    case "nic":
      return join(
        card.bridge ?? c.noBridge,
        card.ip === "dhcp" ? "DHCP" : card.ip !== "manual" && card.ip,
        card.tag && `VLAN ${card.tag}`,
        card.hwaddr,
        card.link_down === "1" && t.hardware.unplugged,
      );
    case "unused":
      return storage ? t.guest.onNode(storage) : "";
  }
}

const pairs = (values: Values): string[] => Object.entries(values).map((pair) => pair.join(" "));

function describeCard(value: string, t: Dictionary, c: ContainerText): string {
  const { name, bridge, hwaddr, ip, tag, rate, firewall, link_down, ...rest } = readProperties(value, "");
  return [
    `${name ?? ""} ${bridge === undefined ? c.noBridge : t.hardware.onBridge(bridge)}`,
    ip === "dhcp" ? "DHCP" : ip,
    ...pairs(rest).filter((pair) => pair !== "type veth"),
    tag && `VLAN ${tag}`,
    rate && `${rate} MB/s`,
    hwaddr,
    firewall === "0" && t.hardware.unfiltered,
    link_down === "1" && t.hardware.unplugged,
  ]
    .filter(Boolean)
    .join(", ");
}

/** The release that is proposed. The index also has newer ones, which are not stable yet. */
const USUAL_TEMPLATE = "debian-13-standard";

/** Returns the template to propose: one that the node has, if there is any, and preferably Debian. */
export function proposedTemplate(volumes: readonly string[], catalogue: readonly CatalogueRow[]): string {
  const names = volumes.length > 0 ? volumes.toSorted() : catalogue.map(({ template }) => template);
  return (
    names.findLast((name) => name.includes(USUAL_TEMPLATE)) ??
    names.find((name) => !isImage(name)) ??
    names[0] ??
    ""
  );
}

/** Returns whether a template has the name of an OCI image. An application has no login. */
export const isImage = (template = ""): boolean => template.endsWith(".tar");

/** Returns whether an address is set by hand, so that it needs a gateway. */
export const isStatic = (address = ""): boolean => /\d/.test(address);

/** Returns the parameters that create a container from the dialog's values. */
export function settingsOf(values: Values, format: string): Settings {
  const { storage = "", gib = "", bridge, ip, gw, tag, nesting, ...rest } = values;
  const card = printProperties({ name: "eth0", bridge, ip, gw, tag }, "");
  return {
    ...Object.fromEntries(Object.entries(rest).filter(([name, value]) => value !== "" && name !== "node")),
    rootfs: printProperties({ volume: `${storage}:${gib}`, format }, "volume"),
    net0: bridge ? card : undefined,
    features: nesting === "1" ? "nesting=1" : undefined,
  };
}

/** Splits an image's name into its repository and its tag. A pasted "docker pull" is dropped. */
export function readReference(text: string): { repository: string; tag: string | undefined } {
  const [, repository = "", tag] = /^(?:\w+ pull +|\w+:\/\/)?(.*?)(?::([\w.-]+))?$/.exec(text.trim()) ?? [];
  return { repository, tag };
}
