/**
 * Explains why an action on a guest is not allowed: the cluster has no quorum, the guest's node is offline, or
 * the user lacks a privilege.
 */

import { useRights, type May } from "../api/rights";
import type { DeviceKind } from "../hardware/model";
import type { Dictionary } from "../i18n/en";
import { useText } from "../i18n/text";
import { guestsNodeText } from "../node/absence";
import { isOffline, type Cluster, type Guest } from "../tree/model";

/**
 * A function that returns why an action is refused, or undefined if it is allowed.
 * Any one of the privileges is enough.
 */
export type Refusal = (...privileges: string[]) => string | undefined;

export function useRefusal(guest: Guest, cluster: Cluster): Refusal {
  return refusalOf(guest, cluster, useRights(), useText());
}

export function refusalOf({ vmid, node }: Guest, cluster: Cluster, may: May, t: Dictionary): Refusal {
  return (...privileges) => {
    if (!cluster.quorate) return t.quorum.actionRefused;
    // Sys.* privileges are checked on the path /.
    const path = privileges[0]?.startsWith("Sys.") ? "/" : `/vms/${vmid}`;
    if (path !== "/" && isOffline(cluster, node)) return guestsNodeText(cluster, node, t);
    return may(path, ...privileges) ? undefined : t.rights.lacks(privileges[0] ?? "");
  };
}

/** The privilege that is needed to change each kind of device. */
const PRIVILEGE_BY_KIND: Partial<Record<DeviceKind, string>> = {
  memory: "VM.Config.Memory",
  cpu: "VM.Config.CPU",
  cd: "VM.Config.CDROM",
  disk: "VM.Config.Disk",
  unused: "VM.Config.Disk",
  nic: "VM.Config.Network",
  cloudinit: "VM.Config.Cloudinit",
};

export function rightFor(kind: DeviceKind): string {
  return PRIVILEGE_BY_KIND[kind] ?? "VM.Config.HWType";
}

export const HARDWARE_RIGHTS: readonly string[] = ["VM.Config.HWType", ...Object.values(PRIVILEGE_BY_KIND)];
