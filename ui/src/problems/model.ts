/** Builds the list "what needs me": the server's problems, those of HA, and their remedies. Pure. */

import type { Problem, Severity } from "../api/problems";
import { missingDaemons, nodesToEnable, riskOf, splitList, vmidOf, type HaStatus } from "../ha/model";
import type { Dictionary } from "../i18n/en";
import type { Route } from "../shell/route";
import { labelOf, type Cluster } from "../tree/model";

const SEVERITIES: readonly Severity[] = ["error", "warning", "notice"];
/** The server's entries about a guest that replace those from HA's status. Kvorum 0.2 reports none. */
const HA_CODES = new Set(["ha-error", "ha-waiting", "ha-unprotected", "ha-no-room"]);

/** Returns all problems in the user's language, the most urgent one first. */
export function allProblems(
  rows: readonly Problem[],
  ha: HaStatus | undefined,
  cluster: Cluster,
  t: Dictionary,
): Problem[] {
  const reported = new Set(rows.filter(({ code }) => HA_CODES.has(code)).map(({ object }) => object.id));
  const derived = (ha ? haProblems(ha, cluster, t) : []).filter(({ object }) => !reported.has(object.id));
  const problems = [...rows.map((row) => translated(row, t)), ...derived];
  return problems.sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
}

/** Fills the dictionary's sentences with the values. Keeps the server's sentences if anything is missing. */
function translated(row: Problem, t: Dictionary): Problem {
  const texts = Object.hasOwn(t.problemTexts, row.code) ? t.problemTexts[row.code] : undefined;
  if (texts === undefined) return row;
  const placeholder = /\{(\w+)\}/g;
  if ([...texts.matchAll(placeholder)].some(([, name = ""]) => !Object.hasOwn(row.values, name))) return row;
  const [message = "", remedy = ""] = texts
    .split("|")
    .map((text) => text.replace(placeholder, (_, name: string) => String(row.values[name])));
  return { ...row, message, remedy };
}

/** Returns the problems in HA's status. */
function haProblems(ha: HaStatus, cluster: Cluster, t: Dictionary): Problem[] {
  const problems: Problem[] = [];
  const add = (
    code: string,
    severity: Severity,
    vmid: number | undefined,
    message: string,
    remedy: string,
    values: Problem["values"] = {},
  ) => {
    const object =
      vmid === undefined
        ? ({ type: "cluster", id: "" } as const)
        : ({ type: "guest", id: String(vmid) } as const);
    problems.push({ code, severity, object, message, remedy, nodes: [], values });
  };
  const missing = ha.quorate ? missingDaemons(ha, t) : undefined;
  if (missing !== undefined)
    add("ha-off", ha.master?.alive ? "warning" : "error", undefined, missing, t.problems.haOff, {
      nodes: nodesToEnable(ha).join(),
    });
  if (ha.disarmed) add("ha-disarmed", "warning", undefined, t.problems.disarmed, t.problems.arm);
  const guests = new Map(cluster.guests.map((guest) => [guest.vmid, guest]));
  for (const managed of ha.managed) {
    const guest = guests.get(vmidOf(managed.sid));
    if (guest === undefined) continue;
    const risk = riskOf(managed, t);
    const lacksReplica = managed.failover !== undefined || managed.shortage === "replica";
    if (managed.state === "error")
      add("ha-error", "error", guest.vmid, t.problems.haError(labelOf(guest)), t.problems.haErrorRemedy);
    else if (risk !== undefined && lacksReplica)
      add("ha-no-replica", "warning", guest.vmid, `${labelOf(guest)}: ${risk}`, t.problems.replicate);
    else if (risk !== undefined && managed.shortage !== "alone")
      add(
        "ha-no-room",
        "warning",
        guest.vmid,
        `${labelOf(guest)}: ${risk}`,
        managed.lack ?? t.problems.makeRoom,
      );
  }
  return problems;
}

/** What a problem's button does. */
export type Remedy =
  | { kind: "bridge"; node: string }
  | { kind: "enableHa"; nodes: string[] }
  | { kind: "disable"; storage: string }
  | { kind: "replicate"; node: string; job: string }
  | { kind: "guest"; vmid: number; action: "reboot" | "ha" | "protect" };

/** The problems that "Protect this VM" mends with a backup or a replication job. */
const PROTECTION_CODES = new Set(["backup-failed", "backup-overdue", "ha-no-replica", "ha-old-replica"]);

/** Returns the remedy that the API has for a problem, if there is one. */
export function remedyOf({ code, object, values }: Problem, cluster: Cluster): Remedy | undefined {
  const guest =
    object.type === "guest" ? cluster.guests.find(({ vmid }) => String(vmid) === object.id) : undefined;
  if (code === "ha-off" && values.nodes) return { kind: "enableHa", nodes: splitList(String(values.nodes)) };
  if (code === "no-bridge") return { kind: "bridge", node: object.id };
  if (code === "storage-unavailable" || code === "storage-package-missing")
    return { kind: "disable", storage: object.id };
  if (guest === undefined) return undefined;
  if (code === "replication-failed" || code === "replica-outdated")
    return { kind: "replicate", node: guest.node, job: String(values.job) };
  if (PROTECTION_CODES.has(code)) return { kind: "guest", vmid: guest.vmid, action: "protect" };
  if (code === "guest-without-kvm") return { kind: "guest", vmid: guest.vmid, action: "reboot" };
  return code === "ha-error" ? { kind: "guest", vmid: guest.vmid, action: "ha" } : undefined;
}

/** Returns the view in which the user can look at a problem, or mend it. */
export function placeOf({ code, object, nodes }: Problem, cluster: Cluster): Route | undefined {
  if (object.type === "guest") {
    const tab = (
      [
        ["backup", /^backup-/],
        ["replication", /replica/],
        ["hardware", /^(guest-bridge|spice)-/],
      ] as const
    ).find(([, pattern]) => pattern.test(code))?.[0];
    return { view: "guest", vmid: Number(object.id), tab };
  }
  if (object.type === "storage") {
    const hasIt = cluster.nodes.filter(({ storages }) => storages.some(({ name }) => name === object.id));
    const node = hasIt.find(({ name }) => nodes.includes(name)) ?? hasIt[0];
    return node
      ? { view: "storage", node: node.name, storage: object.id }
      : { view: "datacenter", tab: "storage" };
  }
  const tab = (
    [
      ["cluster", /^(link-(down|loss|slow)|read-only|corosync-)/],
      ["ha", /^ha-/],
      ["notifications", /^(mail|notification)-/],
      ["backups", /^backup-/],
    ] as const
  ).find(([, pattern]) => pattern.test(code))?.[0];
  if (tab !== undefined) return { view: "datacenter", tab };
  if (object.type !== "node") return undefined;
  return { view: "node", node: object.id, tab: code.includes("bridge") ? "network" : undefined };
}

/** Returns the problems that need the user. Notices don't count. */
export const urgent = (problems: readonly Problem[]): Problem[] =>
  problems.filter(({ severity }) => severity !== "notice");
