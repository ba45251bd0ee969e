/** Decides which of the selected guests an action on many guests reaches. Pure. */

import type { May } from "../api/rights";
import { isHibernated, isPausedByHa, type Guest } from "../tree/model";

export const BULK_ACTIONS = ["start", "shutdown", "migrate", "backup", "protect", "tags", "pool"] as const;
export type BulkAction = (typeof BULK_ACTIONS)[number];

const RULES: Record<BulkAction, [privilege: string, suits: (guest: Guest) => boolean]> = {
  start: [
    "VM.PowerMgmt",
    (guest) => guest.state === "stopped" || (guest.state === "paused" && !isPausedByHa(guest)),
  ],
  shutdown: ["VM.PowerMgmt", ({ state }) => state === "running"],
  migrate: ["VM.Migrate", (guest) => guest.state !== "unknown" && !isHibernated(guest)],
  backup: ["VM.Backup", (guest) => guest.state !== "unknown"],
  protect: ["Sys.Console", () => true], // its plan says what a guest can't get
  tags: ["VM.Config.Options", ({ state }) => state !== "unknown"],
  pool: ["VM.Allocate", () => true],
};

/** Returns the guests whose state suits the action, and for which the user has its privilege. */
export function reachedBy(action: BulkAction, guests: readonly Guest[], may: May): Guest[] {
  const [privilege, suits] = RULES[action];
  return guests.filter((guest) => suits(guest) && may(`/vms/${guest.vmid}`, privilege));
}
