/** Chooses other nodes for the guests that HA does not move off a node in maintenance. Pure. */

import type { MigrationCheck } from "../api/types";
import { localDisks, targetsFor } from "../guest/migration";
import type { Dictionary } from "../i18n/en";
import { findingText } from "../guest/fitText";
import type { Language } from "../i18n/text";
import { isMoving, type Guest, type Node } from "../tree/model";

/** A guest with the answer of its migration's check, or with the reason why it can't be asked or moved. */
export interface Checked {
  guest: Guest;
  check: MigrationCheck | null | undefined;
  refused: string | undefined;
}

export interface Move {
  guest: Guest;
  target: string;
  copiesDisks: boolean;
}

export interface Stay {
  guest: Guest;
  reason: string;
}

/** The largest guest chooses first, and takes the node of `nodes` that has the most free memory left. */
export function planEvacuation(guests: readonly Checked[], nodes: Node[], t: Dictionary, language: Language) {
  const [moves, stays]: [Move[], Stay[]] = [[], []];
  const taken = new Map<string, number>();
  const sizeOf = ({ resource }: Guest) => resource.memhost ?? resource.mem ?? 0;
  for (const { guest, check, refused } of [...guests].sort((a, b) => sizeOf(b.guest) - sizeOf(a.guest))) {
    const targets = targetsFor(guest, nodes, check, t);
    const [best] = targets
      .filter(({ obstacle }) => obstacle === undefined)
      .map(({ name, freeMemory = Infinity }) => ({ name, left: freeMemory - (taken.get(name) ?? 0) }))
      .sort((a, b) => b.left - a.left);
    const devices = check?.local_resources ?? [];
    const obstacles = targets.map(({ name, obstacle }) => {
      const finding = check?.not_allowed_nodes?.[name]?.obstacles[0];
      return finding ? findingText(finding, "found", name, language) : `${name}: ${obstacle ?? ""}`;
    });
    const stay = (reason: string) => stays.push({ guest, reason });
    if (refused !== undefined) stay(refused);
    else if (isMoving(guest)) continue;
    else if (guest.lock) stay(t.state.locked(guest.lock));
    else if (devices.length > 0) stay(t.migrate.localResources(devices.join(", ")));
    else if (best === undefined) stay(obstacles[0] ?? t.power.noTarget);
    else if (best.left < sizeOf(guest)) stay(t.power.noRoom);
    else {
      taken.set(best.name, (taken.get(best.name) ?? 0) + sizeOf(guest));
      moves.push({ guest, target: best.name, copiesDisks: localDisks(check).length > 0 });
    }
  }
  const byId = (a: { guest: Guest }, b: { guest: Guest }) => a.guest.vmid - b.guest.vmid;
  return { moves: moves.sort(byId), stays: stays.sort(byId) };
}
