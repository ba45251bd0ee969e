/**
 * Translates the common warnings in tasks' logs. It loads with the texts of errors.
 * A line of a log has no code, so its wording tells which warning it is.
 */

import type { Cause } from "../api/client";
import type { ErrorCode } from "./errors";
import { fill } from "./fill";

/** The server's sentences for the warnings that have a code in the answers to other calls. */
const CODED: Partial<Record<ErrorCode, string>> = {
  "ha-stays-off": "If {node} fails, vm:{vmid} can't start on another node. {reason}",
  "ha-no-room": "If {node} fails, vm:{vmid} may not fit on another node. {reason}",
  "ha-immovable":
    "vm:{vmid} can't migrate, so it stays on {node} in a maintenance, and is stopped for a reboot. {reason}",
  "ha-stale-replica": "If {node} fails, vm:{vmid} starts from a replica that no job keeps fresh. {reason}",
  "ha-leaves-behind": "If {node} fails, vm:{vmid} starts without a part of its configuration. {reason}",
  "ha-no-majority":
    "If {node} fails, HA can't start guests, because the other nodes have no majority. {reason}",
};

/** The server's other sentences, each with the German one. */
const GERMAN: Readonly<Record<string, string>> = {
  "HA is disarmed, so VM {vmid} starts only when HA is armed":
    "HA ist deaktiviert (disarmed). VM {vmid} startet erst, wenn Sie HA wieder aktivieren.",
  "Node '{node}' is offline. If it still runs, shut it down yourself.":
    "Knoten {node} ist offline. Falls er noch läuft, fahren Sie ihn selbst herunter.",
  "two nodes without a third vote remain: if one of them fails, nothing can be changed":
    "Es bleiben zwei Knoten ohne dritte Stimme. Fällt einer aus, sind keine Änderungen mehr möglich.",
  "exclude disk '{key}' '{file}': it is not on a storage, so it can't be backed up":
    "Die Festplatte {key} ({file}) liegt auf keinem Storage und fehlt daher in der Sicherung.",
  "snapshot '{name}', a restore point inside the disks on this node, is removed":
    "Der Snapshot {name}, ein Wiederherstellungspunkt in den alten Festplatten, geht verloren.",
};

/** Returns the values that `text` has in the place of each {name} of `template`, if it matches. */
function valuesIn(text: string, template: string): Record<string, string> | undefined {
  const pattern = template.replace(/[.*+?^$()|[\]\\]/g, "\\$&").replace(/\{(\w+)\}/g, "(?<$1>.+?)");
  const match = new RegExp(`^${pattern}$`).exec(text);
  return match ? { ...match.groups } : undefined;
}

/** Returns the code and the values of a warning, if it has a code. */
export function causeOfWarning(text: string): Cause | undefined {
  for (const [code, template] of Object.entries(CODED)) {
    const values = valuesIn(text, template);
    if (values) return { code, values };
  }
  return undefined;
}

/** Returns the German sentence for a warning without a code, if there is one. */
export function germanWarning(text: string): string | undefined {
  for (const [template, german] of Object.entries(GERMAN)) {
    const values = valuesIn(text, template);
    if (values) return fill(german, values);
  }
  return undefined;
}
