/** Lists the actions that a guest's buttons and the tree's menu offer. Pure. */

import type { PowerAction } from "../api/actions";
import { isHibernated, type Cluster, type Guest } from "../tree/model";

export type GuestAction = PowerAction | "migrate" | MoreAction;
/** Less frequent actions, with their own dialogs. */
export type MoreAction = "ha" | "clone" | "template" | "remove";

export interface Choice {
  action: GuestAction;
  /** Whether the action is possible in the guest's state. */
  possible: boolean;
  /** Whether the user most likely wants this action now. */
  primary: boolean;
  /** Whether the action is in the menu "More" instead of having a button. */
  inMenu: boolean;
  /** The required privilege. */
  privilege: string;
}

/** Returns all actions in the order of their buttons. */
export function choicesFor(guest: Guest, cluster: Cluster): Choice[] {
  const isTemplate = guest.state === "template";
  const running = guest.state !== "stopped" && !isTemplate;
  const hibernated = isHibernated(guest);
  const startAction = hibernated || guest.state === "paused" ? "resume" : "start";
  const choice = (action: GuestAction, possible: boolean) => ({
    action,
    possible,
    primary: action === startAction && !running,
    inMenu: MORE_ACTIONS.has(action) || action === "hibernate",
    privilege: PRIVILEGES[action] ?? "VM.PowerMgmt",
  });
  return [
    choice(startAction, startAction === "resume" || (!running && !isTemplate)),
    choice("shutdown", running),
    choice("reboot", running),
    choice("stop", running),
    choice("reset", running),
    choice("migrate", cluster.nodes.length > 1 && !hibernated),
    choice("hibernate", running),
    choice("ha", !isTemplate),
    choice("clone", !hibernated),
    choice("template", guest.state === "stopped" && !hibernated),
    choice("remove", !running),
  ];
}

/** Returns whether the action needs a simple confirmation. The others run at once or have their own dialogs. */
export function needsConfirmation(action: GuestAction): action is Exclude<PowerAction, "start" | "resume"> {
  return action !== "start" && action !== "resume" && action !== "migrate" && !isMore(action);
}

export function isMore(action: GuestAction): action is MoreAction {
  return MORE_ACTIONS.has(action);
}

const MORE_ACTIONS: ReadonlySet<GuestAction> = new Set(["ha", "clone", "template", "remove"]);

/** The privilege that each action needs. Actions that are not listed need VM.PowerMgmt. */
const PRIVILEGES: Partial<Record<GuestAction, string>> = {
  migrate: "VM.Migrate",
  ha: "Sys.Console",
  clone: "VM.Clone",
  template: "VM.Allocate",
  remove: "VM.Allocate",
};
