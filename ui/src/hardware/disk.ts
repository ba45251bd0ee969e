/** Converts a disk between its setting and the form that the dialogs and the wizard edit. Pure. */

import type { StorageRow } from "../api/guest";
import { printProperties, readProperties } from "../guest/properties";

export interface DiskForm {
  /** The present volume; empty for a new disk. */
  file: string;
  storage: string;
  gib: string;
  /** The image to import into a new disk; empty for a blank disk. */
  image?: string;
  format: string;
  options: Record<string, string | undefined>;
}

export const DEFAULT_DISK: DiskForm = {
  file: "",
  storage: "",
  gib: "32",
  format: "",
  options: { discard: "on", iothread: "1", ssd: "1" },
};

/** Returns whether a disk can have an I/O thread. `key` is its bus, or a key such as `scsi0`. */
export const canHaveThread = (key: string, scsihw: unknown): boolean =>
  key.startsWith("virtio") || (key.startsWith("scsi") && scsihw === "virtio-scsi-single");

export const withoutThread = (disk: DiskForm): DiskForm => ({
  ...disk,
  options: { ...disk.options, iothread: undefined },
});

/** Returns the options of an imported disk whose dialog has no fields for them. */
export const importOptions = (key: string, scsihw: unknown): string =>
  canHaveThread(key, scsihw) ? "discard=on,iothread=1" : "discard=on";

/** Returns whether a volume is a disk image that can be imported. */
export const isDiskImage = (volid: string): boolean =>
  /:import\/.*\.(qcow2|raw|vmdk|img|vdi|vhdx)$/.test(volid);

export function readDisk(text: string): DiskForm {
  const { file = "", ...options } = readProperties(text, "file");
  return { file, storage: "", gib: "", format: "", options };
}

/** Returns the setting of a disk. For a new one, it is `STORAGE:GIB,…`. */
export function diskValue({ file, storage, gib, image, format, options }: DiskForm): string {
  const newVolume = image ? { file: `${storage}:0`, "import-from": image } : { file: `${storage}:${gib}` };
  return printProperties({ ...(file === "" ? newVolume : { file }), format, ...options }, "file");
}

export const GIB = 1024 ** 3;

/** Returns the bytes of a drive's option `size`, such as `8G`, or undefined if that is no size. */
export function sizeInBytes(size: string): number | undefined {
  const [, number, unit = ""] = /^([\d.]+)([KMGT]?)$/.exec(size) ?? [];
  return number === undefined ? undefined : Number(number) * 1024 ** ["", "K", "M", "G", "T"].indexOf(unit);
}

/** Returns the storages of a node that accept this content. */
export function storagesFor(rows: readonly StorageRow[] | undefined, content: string): StorageRow[] {
  return (rows ?? []).filter((row) => row.active !== 0 && row.content.split(",").includes(content));
}
