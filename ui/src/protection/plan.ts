/** Reads the server's plan for "Protect". Pure. */

import type { Item } from "../api/answers";
import type { Plan } from "../api/protect";

export const PARTS = ["replica", "ha", "backup"] as const;
export type Part = (typeof PARTS)[number];

export type GuestPlan = Item<Plan["guests"]>;
export type Step = Item<GuestPlan[Part]["steps"]>;
export type Obstacle = NonNullable<GuestPlan[Part]["obstacle"]>;
export type Shortage = NonNullable<Obstacle["shortage"]>;

/** Returns the steps of a part that the task would take. */
export const chosenSteps = (guest: GuestPlan, part: Part): Step[] =>
  guest[part].state === "chosen" ? guest[part].steps : [];

export const isChosen = (plan: Plan, part: Part): boolean =>
  plan.guests.some((guest) => guest[part].state === "chosen");

/** Returns whether other choices could give a guest the backups that don't fit now. */
export const lacksRoom = (guest: GuestPlan): boolean => guest.backup.obstacle?.code === "no-room-for-backups";

/** Returns whether a later plan shows that a step is done. An obstacle hides a part's steps. */
export function isDone(later: GuestPlan | undefined, part: Part, { kind }: Step): boolean {
  // A plan has the test only until the backup exists.
  if (kind === "test" || later === undefined || later[part].state === "blocked") return false;
  return !later[part].steps.some((step) => step.kind === kind);
}

/** Returns the names that all lists have, in the order of the first. */
export const common = ([first = [], ...others]: readonly (readonly string[])[]): string[] =>
  first.filter((name) => others.every((names) => names.includes(name)));

/** Returns each storage once, for the node on which the backups leave the least space. */
export function tightest(spaces: Plan["space"]): Plan["space"] {
  const left = ({ free = Number.MAX_SAFE_INTEGER, need }: Item<Plan["space"]>) => free - need;
  const sorted = [...spaces].sort((a, b) => a.fits - b.fits || left(a) - left(b));
  return sorted.filter((space) => space === sorted.find(({ storage }) => storage === space.storage));
}
