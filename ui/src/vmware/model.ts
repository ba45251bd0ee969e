/** Converts the wizard's form to the requests that import VMware's VMs. Pure. */

import type { ImportPlan } from "../api/imports";
import { filled, type Values } from "../shell/values";

export const isVmwareVm = (volid: string): boolean => /\.vmx$/i.test(volid);

export const isBlocked = (plan: ImportPlan): boolean => plan.findings.some(({ blocks }) => blocks);

const distinct = (names: string[]): string[] => [...new Set(names)].sort();

export const datastoresOf = (plans: readonly ImportPlan[]): string[] =>
  distinct(plans.flatMap(({ disks }) => disks.map(({ datastore }) => datastore)));

export const networksOf = (plans: readonly ImportPlan[]): string[] =>
  distinct(plans.flatMap(({ cards }) => cards.map(({ network }) => network)));

/** Returns the name of the form's field for a datastore or a network. */
export const fieldOf = (kind: "storage" | "bridge" | "vlan", name: string): string =>
  `${kind}-${encodeURIComponent(name)}`;

/** Returns the first ids from `first` that are not taken. */
export function freeIds(first: number, count: number, taken: readonly number[]): number[] {
  const ids = [];
  for (let id = first; ids.length < count; id++) if (!taken.includes(id)) ids.push(id);
  return ids;
}

/**
 * Returns the API's parameters for one VM. The boot disk's storage also gets the EFI disk and the TPM.
 * `formatOn` returns the format for a storage, or "" for its own.
 */
export function importParameters(
  source: string,
  plan: ImportPlan,
  form: Values,
  formatOn: (storage: string) => string,
): Values {
  const storageOf = (datastore: string) => form[fieldOf("storage", datastore)] ?? "";
  const bridgeOf = (network: string) => {
    const [bridge, vlan] = [form[fieldOf("bridge", network)] ?? "", form[fieldOf("vlan", network)]];
    return vlan ? `${bridge}:${vlan}` : bridge;
  };
  const mainStorage = storageOf(plan.disks[0]?.datastore ?? "");
  const storages = distinct([mainStorage, ...plan.disks.map(({ datastore }) => storageOf(datastore))]);
  const isUniform = storages.every((name) => formatOn(name) === formatOn(mainStorage));
  return filled({
    manifest: source, // a node with 0.6 knows `source` only by this name
    storage: mainStorage,
    format: isUniform ? formatOn(mainStorage) : "",
    "format-map": isUniform
      ? ""
      : storages.flatMap((name) => (formatOn(name) ? `${name}=${formatOn(name)}` : [])).join(),
    "storage-map": plan.disks
      .filter(({ datastore }) => storageOf(datastore) !== mainStorage)
      .map(({ slot, datastore }) => `${slot}=${storageOf(datastore)}`)
      .join(),
    "bridge-map": networksOf([plan])
      .filter((network) => bridgeOf(network) !== "vmbr0")
      .map((network) => `${encodeURIComponent(network)}=${bridgeOf(network)}`)
      .join(),
    name: form.name === plan.settings.name ? "" : (form.name ?? ""),
    unique: form.keepMacs === "1" ? "" : "1",
    virtio: form.virtio ?? "",
    start: form.start ?? "",
  });
}

/** Returns the next step on a Windows VM's way to virtio, or undefined if none is left. */
export function virtioStep(settings: Readonly<Record<string, unknown>>): "prepare" | "switch" | undefined {
  const drives = Object.entries(settings).map(([key, value]) => [key, String(value)] as const);
  const isSlow = drives.some(([key, value]) => /^(sata|ide)\d+$/.test(key) && !value.includes("media=cdrom"));
  if (!isSlow || !String(settings.ostype).startsWith("w")) return undefined;
  return drives.some(([key, value]) => /^scsi\d+$/.test(key) && value.includes("serial=virtio-helper"))
    ? "switch"
    : "prepare";
}
