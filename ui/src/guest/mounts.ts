/** Finds the mount points of a container that backups, snapshots or replicas leave out. Pure. */

import type { GuestConfig } from "../api/types";
import { readProperties } from "./properties";

export interface MountGap {
  /** `local` is a bind mount without `shared=1`. `noBackup` is a volume with `backup=0`. */
  kind: "local" | "shared" | "noBackup";
  /** The key, and the node's directory or the volume's path in the container, such as "mp0 (/mnt/media)". */
  name: string;
}

export const isOn = (flag = ""): boolean => /^(1|yes|on|true)$/i.test(flag);

/** Returns the folders that raw lines bind. Such a line keeps no container on its node. */
function rawBinds(key: string, lines: string): MountGap[] {
  return lines.split("\n").flatMap((value): MountGap[] => {
    const [source = "", , , options = ""] = value.replace(/^(["'])(.*)\1$/, "$2").split(/\s+/);
    const binds = /(^|,)r?bind(,|$)/.test(options);
    const isKernels = /^\/*(dev|proc|sys)(\/|$)/.test(source);
    return binds && !isKernels ? [{ kind: "shared", name: `${key} (${source})` }] : [];
  });
}

export function mountGaps(config: GuestConfig = {}): MountGap[] {
  return Object.entries(config).flatMap(([key, value]): MountGap[] => {
    if (key === "lxc.mount.entry") return rawBinds(key, String(value));
    if (!/^mp\d+$/.test(key)) return [];
    const { volume = "", mp = volume, shared, backup = "1" } = readProperties(String(value), "volume");
    if (volume.startsWith("/"))
      return [{ kind: isOn(shared) ? "shared" : "local", name: `${key} (${volume})` }];
    return isOn(backup) ? [] : [{ kind: "noBackup", name: `${key} (${mp})` }];
  });
}

/** Returns the gaps that are bind mounts. Snapshots and replicas have all other mount points. */
export const bindMounts = (gaps: readonly MountGap[]): MountGap[] =>
  gaps.filter(({ kind }) => kind !== "noBackup");
