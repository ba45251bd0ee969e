/** Decides what the page offers for a copy of a VM. Pure. */

import type { CopyRow } from "../api/replication";

export type Action = "start" | "clone" | "delete";

export const keyOf = ({ node, copy, job }: CopyRow): string => `${node}/${job}/${copy}`;

export const missingDisks = ({ lacks = "" }: CopyRow): string[] =>
  lacks.split(" ").filter((key) => key !== "" && key !== "snapshots");

/** Returns whether a guest can start from a copy. */
export const isUsable = ({ copy, remark }: CopyRow): boolean => copy !== undefined && remark !== "foreign";

/** Returns a privilege on the VM that an action needs and the user lacks. `may` accepts any of its arguments. */
export function lackingPrivilege(
  action: Action,
  { kind, last }: CopyRow,
  may: (...privileges: string[]) => boolean,
): string | undefined {
  if (action === "start" && !may("VM.Snapshot", "VM.Snapshot.Rollback")) return "VM.Snapshot.Rollback";
  const isUnique = Boolean(last) || kind === "last-state" || kind === "disks";
  const needed = {
    start: ["VM.Replicate", "VM.Migrate", "VM.PowerMgmt"],
    clone: ["VM.Clone"],
    delete: ["VM.Replicate", ...(isUnique ? ["VM.Allocate"] : [])],
  };
  return needed[action].find((privilege) => !may(privilege));
}

/** Returns whether a copy is a replica that has every write of its guest. */
export const isInSync = (row: CopyRow | undefined): boolean => row?.remark === "in-sync";

/** Returns the nodes that keep copies when their guest is deleted: last states, and replicas without a job. */
export function keptAfterDeletion(rows: readonly CopyRow[]): string[] {
  const stays = ({ origin, remark, recorded }: CopyRow) =>
    origin === undefined
      ? recorded?.includes("last-state-")
      : ["failover", "former-job", "set-aside"].includes(origin) && remark !== "foreign";
  return [...new Set(rows.filter(stays).map(({ node }) => node))].sort();
}
