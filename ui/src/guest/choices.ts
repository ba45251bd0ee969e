/** Lists the actions that a guest's buttons and the tree's menu offer. Pure. */

import type { PowerAction } from "../api/actions";
import { isHibernated, type Cluster, type Guest } from "../tree/model";

export type GuestAction = PowerAction | "migrate" | MoreAction;
/** Less frequent actions, with their own dialogs. */
export type MoreAction = "ha" | "clone" | "template" | "remove";

export interface Choice {
  action: GuestAction;
  /** Whether the action is possible in the guest's state. */
  fits: boolean;
  /** Whether it is the most likely action now. */
  primary: boolean;
  /** Whether it is in the menu "More" and not a button. */
  more: boolean;
  /** The required privilege. */
  needs: string;
}

/** Returns all actions in the order of their buttons. */
export function choicesFor(guest: Guest, cluster: Cluster): Choice[] {
  const template = guest.state === "template";
  const running = guest.state !== "stopped" && !template;
  const asleep = isHibernated(guest);
  const first = asleep || guest.state === "paused" ? "resume" : "start";
  const choice = (action: GuestAction, fits: boolean) => ({ action, fits, primary: action === first && !running, more: MORE.has(action) || action === "hibernate", needs: NEEDS[action] ?? "VM.PowerMgmt" });
  return [
    choice(first, first === "resume" || (!running && !template)),
    choice("shutdown", running),
    choice("reboot", running),
    choice("stop", running),
    choice("reset", running),
    choice("migrate", cluster.nodes.length > 1 && !asleep),
    choice("hibernate", running),
    choice("ha", !template),
    choice("clone", !asleep),
    choice("template", guest.state === "stopped" && !asleep),
    choice("remove", !running),
  ];
}

/** Returns whether the action needs a simple confirmation. The others run at once or have their own dialogs. */
export function needsConfirmation(action: GuestAction): action is Exclude<PowerAction, "start" | "resume"> {
  return action !== "start" && action !== "resume" && action !== "migrate" && !isMore(action);
}

export function isMore(action: GuestAction): action is MoreAction {
  return MORE.has(action);
}

const MORE: ReadonlySet<GuestAction> = new Set(["ha", "clone", "template", "remove"]);

/** The privilege that each action needs. Actions that are not listed need VM.PowerMgmt. */
const NEEDS: Partial<Record<GuestAction, string>> = {
  migrate: "VM.Migrate",
  ha: "Sys.Console",
  clone: "VM.Clone",
  template: "VM.Allocate",
  remove: "VM.Allocate",
};
