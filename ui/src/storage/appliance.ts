/** Converts the description of an OVA or OVF file to the settings of a new guest. Pure. */

import type { Settings } from "../api/guest";
import type { Appliance } from "../api/storage";
import { printNic } from "../guest/properties";
import { importOptions } from "../hardware/disk";
import { filled, type Values } from "../shell/values";

export const isAppliance = (volid: string): boolean => /^[^:]+:import\/[^/]+\.ov[af]$/i.test(volid);

/**
 * Returns the API's parameters. Without a bridge, the guest gets no network cards.
 * An empty `format` is the storage's own.
 */
export function applianceSettings(appliance: Appliance, form: Values, format: string): Settings {
  const inFormat = format === "" ? "" : `,format=${format}`;
  const { storage = "", bridge = "", keepMacs, name, ...rest } = form;
  const { scsihw } = appliance["create-args"];
  const disks = Object.entries(appliance.disks).map(
    ([key, file]) =>
      [key, `${storage}:0,import-from=${file}${inFormat},${importOptions(key, scsihw)}`] as const,
  );
  const nics = Object.entries(bridge === "" ? {} : appliance.net).map(
    ([key, { model, macaddr = "" }]) =>
      [key, printNic({ model, mac: keepMacs === "1" ? macaddr : "", options: { bridge } })] as const,
  );
  return {
    ...appliance["create-args"],
    ...Object.fromEntries([...disks, ...nics]),
    efidisk0: appliance["create-args"].bios === "ovmf" ? `${storage}:1,efitype=4m${inFormat}` : undefined,
    name: name || undefined,
    ...filled(rest),
  };
}
