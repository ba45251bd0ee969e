/** Lists the actions that a guest's buttons and the tree's menu offer. Pure. */

import type { PowerAction } from "../api/actions";
import {
  hasCrashed,
  hasPeers,
  isHibernated,
  isPausedByHa,
  isVm,
  type Cluster,
  type Guest,
} from "../tree/model";

export type GuestAction = PowerAction | "migrate" | "protect" | "ha" | "clone" | "template" | "remove";

const IMMEDIATE_ACTIONS = ["start", "resume"] as const;
export type ImmediateAction = (typeof IMMEDIATE_ACTIONS)[number];

const CONFIRMED_ACTIONS = ["shutdown", "reboot", "hibernate", "stop", "reset"] as const;
export type ConfirmedAction = (typeof CONFIRMED_ACTIONS)[number];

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

/**
 * Returns all actions that the guest's type has, in the order of their buttons.
 * A single node has no migration, and has HA only for a guest that is already under HA.
 */
export function choicesFor(guest: Guest, cluster: Cluster): Choice[] {
  const isTemplate = guest.state === "template";
  const running = guest.state !== "stopped" && !isTemplate;
  const hibernated = isHibernated(guest);
  const startAction = hibernated || guest.state === "paused" ? "resume" : "start";
  const choice = (action: GuestAction, fitsState: boolean) => {
    const isHeld = isPausedByHa(guest) && action !== "stop";
    const possible = fitsState && !isHeld && (guest.state !== "starting" || WHILE_STARTING.has(action));
    return {
      action,
      possible,
      primary: action === startAction && !running,
      inMenu: MENU_ACTIONS.has(action) || (!possible && action !== "migrate"),
      privilege: privilegeFor(action),
    };
  };
  const needsPeer = (action: GuestAction) =>
    action === "migrate" || (action === "ha" && guest.resource.hastate === undefined);
  return [
    choice(startAction, startAction === "resume" || (!running && !isTemplate)),
    choice("shutdown", running),
    choice("reboot", running),
    choice("stop", running || hasCrashed(guest)),
    choice("reset", running),
    choice("migrate", !hibernated),
    choice("hibernate", running),
    choice("protect", !isTemplate && !hibernated && guest.state !== "unknown"),
    choice("ha", !isTemplate),
    choice("clone", !hibernated),
    choice("template", guest.state === "stopped" && !hibernated),
    choice("remove", !running),
  ].filter(
    ({ action }) => (isVm(guest) || !VM_ACTIONS.has(action)) && (hasPeers(cluster) || !needsPeer(action)),
  );
}

/** Moves actions into the menu until the buttons fit one row. Only the first possible action stays. */
export function forPhone(choices: readonly Choice[]): Choice[] {
  const first = choices.find(({ possible, inMenu }) => possible && !inMenu);
  return choices.map((choice) => ({ ...choice, inMenu: choice !== first }));
}

/** Returns whether the action runs without a confirmation or dialog. */
export function runsAtOnce(action: GuestAction): action is ImmediateAction {
  return IMMEDIATE_ACTIONS.some((listed) => listed === action);
}

/** Returns whether the action needs a simple confirmation, and no other input. */
export function needsConfirmation(action: GuestAction): action is ConfirmedAction {
  return CONFIRMED_ACTIONS.some((listed) => listed === action);
}

/** Returns whether the action can destroy data. */
export const isDangerous = (action: GuestAction): boolean => ["stop", "reset", "remove"].includes(action);

/** The actions that can tell HA to leave a guest off, while HA starts it after a failover. */
const WHILE_STARTING: ReadonlySet<GuestAction> = new Set(["stop", "ha"]);

/** The actions that a container lacks. */
const VM_ACTIONS: ReadonlySet<GuestAction> = new Set(["reset", "hibernate"]);

const MENU_ACTIONS: ReadonlySet<GuestAction> = new Set([
  "stop",
  "reset",
  "hibernate",
  "protect",
  "ha",
  "clone",
  "template",
  "remove",
]);

/** The privilege that each action needs. Actions that are not listed need VM.PowerMgmt. */
const PRIVILEGES: Partial<Record<GuestAction, string>> = {
  migrate: "VM.Migrate",
  // The dialog names the other privileges that its steps need.
  protect: "Sys.Console",
  ha: "Sys.Console",
  clone: "VM.Clone",
  template: "VM.Allocate",
  remove: "VM.Allocate",
};

export const privilegeFor = (action: GuestAction): string => PRIVILEGES[action] ?? "VM.PowerMgmt";
