/** Proposes a VM for an ISO image, in the short dialog and in the wizard. Pure. */

import type { Settings } from "../api/guest";
import type { Iso, Size } from "../api/launch";
import { DEFAULT_DISK, diskValue } from "../hardware/disk";
import type { Values } from "../shell/values";
import { needsDrivers, settingsOf, WINDOWS_11, withDrivers, withSystem, type Draft } from "./model";

export const isIso = (volid: string): boolean => /^[^:]+:iso\//.test(volid);

/** Returns the CD with the newest VirtIO drivers, or "". Its title is a label such as virtio-win-0.1.271. */
export const driversAmong = (isos: readonly Iso[]): string =>
  isos
    .filter(({ drivers }) => drivers)
    .sort((a, b) => b.title.localeCompare(a.title, "en", { numeric: true }))[0]?.volid ?? "";

/** Returns the draft with another operating system. Windows gets the CD with its drivers, if there is one. */
export function withProposedDrivers(draft: Draft, ostype: string, isos: readonly Iso[]): Draft {
  const next = withSystem(draft, ostype);
  const isNewlyWindows = needsDrivers(ostype) && !needsDrivers(draft.ostype);
  return isNewlyWindows && draft.drivers === "" ? withDrivers(next, driversAmong(isos)) : next;
}

/** Returns the draft for the system on an image. An unknown system changes nothing. */
export function withIso(draft: Draft, iso: Iso, isos: readonly Iso[]): Draft {
  if (iso.ostype === "") return draft;
  const next = withProposedDrivers(draft, iso.ostype, isos);
  const atLeast = (text: string, least: number) => (Number(text) < least ? String(least) : text);
  const disks = next.disks.map((disk, at) =>
    at === 0 ? { ...disk, gib: atLeast(disk.gib, iso.disk) } : disk,
  );
  const cpu = { ...next.cpu, type: next.cpu.type || (iso.cpu ?? "") };
  return { ...next, cpu, disks, memory: atLeast(next.memory, iso.memory) };
}

/** Returns the sizes, raised to a system's needs. Of two equal ones, the `chosen` or the later one stays. */
export function sizesFor(sizes: readonly Size[], iso: Iso | undefined, ostype: string, chosen = ""): Size[] {
  const least =
    ostype === WINDOWS_11 ? { cores: 2, memory: 4096, disk: 64 } : { cores: 1, memory: 0, disk: 0 };
  if (iso === undefined) return [...sizes];
  const raised = sizes.map(({ size, cores, memory, disk }) => ({
    size,
    cores: Math.max(cores, least.cores),
    memory: Math.max(memory, least.memory, iso.memory),
    disk: Math.max(disk, least.disk, iso.disk),
  }));
  const isLike = (a: Size, b?: Size) => a.cores === b?.cores && a.memory === b.memory && a.disk === b.disk;
  return raised.filter((each, at) => each.size === chosen || !isLike(each, raised[at + 1]));
}

/** Returns the API parameters that create and start a VM from the short dialog's values. */
export function installSettings(values: Values, size: Size, format: string, iso?: Iso): Settings {
  const { vmid = "", name = "", image = "", ostype = "", drivers = "", storage = "", bridge, pool } = values;
  const draft: Draft = {
    ...{ node: "", vmid, name, ostype, drivers, cd: image, onboot: values.onboot !== "0" },
    ...{ agent: true, serial: false, memory: String(size.memory), balloon: "" },
    disks: [{ ...DEFAULT_DISK, storage, format, gib: String(size.disk) }],
    cpu: { sockets: "1", cores: String(size.cores), type: iso?.cpu ?? "", limit: "" },
    nic: bridge ? { model: "virtio", mac: "", options: { bridge } } : undefined,
  };
  const settings = settingsOf(withSystem(draft, ostype), diskValue, (cd) => `${cd},media=cdrom`);
  return { ...settings, pool: pool || undefined, start: 1 };
}
