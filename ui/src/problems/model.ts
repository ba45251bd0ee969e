/** Translates the server's problems, and finds their remedies and views. Pure. */

import { PROBLEMS } from "../api/codes.generated";
import type { Problem as Row, Severity } from "../api/problems";
import type { GuestAction } from "../guest/choices";
import { splitList } from "../ha/model";
import type { Dictionary } from "../i18n/en";
import { fill } from "../i18n/fill";
import type { Language } from "../i18n/text";
import type { Route, Tab } from "../shell/route";
import { isNamed, isOffline, isVm, type Cluster, type Guest } from "../tree/model";

export interface Problem extends Row {
  /** The server's English, where the translation leaves out a reason that it quotes. */
  original?: string;
}

/** What the server declares about a code, apart from its sentences. See `ProblemType` in core/problems.py. */
export interface Declared {
  /** The first view that fits the problem's object is taken. */
  view?: { guest?: Tab<"guest">; storage?: true; node?: Tab<"node">; datacenter?: Tab<"datacenter"> };
  button?: Button;
  isUnsettled?: true;
  /** Whether the server's sentences quote a reason that has no fixed wording. */
  quotes?: true;
}

export const SEVERITIES: readonly Severity[] = ["error", "warning", "notice"];

const entryOf = <Entry>(table: Readonly<Partial<Record<string, Entry>>>, key: string): Entry | undefined =>
  Object.hasOwn(table, key) ? table[key] : undefined;

/** Returns a table's entry for a problem's cause, for its job, or else for its code. */
function lookUp<Entry>(table: Readonly<Partial<Record<string, Entry>>>, { code, values }: Row) {
  const ofJob = values.job === undefined ? undefined : entryOf(table, `${code}/job`);
  return entryOf(table, `${code}/${values.cause ?? ""}`) ?? ofJob ?? entryOf(table, code);
}

/** Returns what is declared about a problem. That is nothing for a code of a later version. */
export const declaredOf = (row: Row): Declared => lookUp(PROBLEMS, row) ?? {};

/** Returns the problems in the user's language. */
export function allProblems(
  rows: readonly Row[],
  cluster: Cluster,
  t: Dictionary,
  language: Language,
): Problem[] {
  const guests = new Map(rows.length > 0 ? cluster.guests.map((guest) => [guest.vmid, guest]) : []);
  return rows.map((row) => translated(row, guests, t, language));
}

/** Fills the dictionary's sentences with the values. Keeps the server's sentences if anything is missing. */
function translated(
  row: Row,
  guests: ReadonlyMap<number, Guest>,
  t: Dictionary,
  language: Language,
): Problem {
  const vmid = row.values.vmid;
  const named = vmid === undefined ? {} : { guest: nameOf(Number(vmid), guests.get(Number(vmid))) };
  const own = halves(lookUp(t.problemTexts, row), { ...row.values, ...named });
  if (own === undefined) return row;
  const reason = row.reason && halves(entryOf(t.problemReasons, row.reason.code), row.reason.values);
  const message = own.message || row.message;
  return {
    ...row,
    message: reason ? `${message} ${reason.message}` : message,
    remedy: (reason?.remedy ?? "") || own.remedy || row.remedy,
    ...(language !== "en" && declaredOf(row).quotes && { original: `${row.message} ${row.remedy}` }),
  };
}

/** Fills a dictionary's "MESSAGE|REMEDY". Returns undefined if a value is missing. */
function halves(texts: string | undefined, values: Readonly<Record<string, unknown>>) {
  const [message, remedy] = texts?.split("|").map((text) => fill(text, values)) ?? [];
  return message === undefined || remedy === undefined ? undefined : { message, remedy };
}

/** Returns a guest's name for a sentence, such as "VM 100 (web)". */
function nameOf(vmid: number, guest: Guest | undefined): string {
  const id = `${guest && !isVm(guest) ? "CT" : "VM"} ${vmid}`;
  return guest && isNamed(guest) ? `${id} (${guest.name})` : id;
}

/** What a problem's button does. */
export type Remedy =
  | { kind: "bridge"; node: string }
  | { kind: "enableHa"; nodes: string[] }
  | { kind: "armHa" }
  | { kind: "closeOpenings" }
  | { kind: "tryAgain"; vmids: number[] }
  | { kind: "keyFile" }
  | { kind: "release" | "giveUp" }
  | { kind: "disable"; storage: string }
  | { kind: "replicate"; node: string; job: string }
  | { kind: "failOver"; vmid: number; node: string; job: string; seconds: number; excluded: string }
  | { kind: "guest"; vmid: number; action: GuestAction };

type Button =
  | "bridge"
  | "enableHa"
  | "disable"
  | "armHa"
  | "closeOpenings"
  | "keyFile"
  | "release"
  | "giveUp"
  | GuestButton;
type GuestButton = "firstBridge" | "replicate" | "failOver" | "tryAgain" | "stopIfRunning" | GuestAction;

/** Returns the remedy that the API has for a problem, if there is one. */
export function remedyOf(problem: Problem, cluster: Cluster): Remedy | undefined {
  const { object, values } = problem;
  const { button } = declaredOf(problem);
  switch (button) {
    case undefined:
      return undefined;
    case "bridge":
      return { kind: button, node: object.id };
    case "enableHa":
      return values.nodes ? { kind: button, nodes: splitList(String(values.nodes)) } : undefined;
    case "disable":
      return { kind: button, storage: object.id };
    case "armHa":
    case "closeOpenings":
    case "keyFile":
    case "release":
    case "giveUp":
      return { kind: button };
  }
  const guest = cluster.guests.find(({ vmid }) => object.type === "guest" && String(vmid) === object.id);
  return guest && remedyFor(guest, button, values, cluster);
}

function remedyFor(
  guest: Guest,
  button: GuestButton,
  values: Row["values"],
  cluster: Cluster,
): Remedy | undefined {
  const { vmid, node } = guest;
  switch (button) {
    case "firstBridge":
      return values.bridge === "vmbr0" ? { kind: "bridge", node } : undefined;
    case "replicate":
      return isOffline(cluster, String(values.target))
        ? undefined
        : { kind: button, node, job: String(values.job) };
    case "failOver": {
      const [seconds, excluded] = [Number(values.seconds), String(values.excluded ?? "")];
      return { kind: button, vmid, node: String(values.node), job: String(values.job), seconds, excluded };
    }
    case "tryAgain":
      return { kind: button, vmids: [vmid] };
    case "stopIfRunning":
      return guest.state === "running" ? { kind: "guest", vmid, action: "stop" } : undefined;
    default:
      return { kind: "guest", vmid, action: button };
  }
}

/** The tabs that edit the files in /etc/pve. A problem that names a file leads there. */
const FILE_TABS: readonly (readonly [RegExp, Tab<"datacenter">])[] = [
  [/\bha\//, "ha"],
  [/\bmapping\//, "mappings"],
  [/\bsdn\//, "networks"],
  [/\bstorage\.cfg$/, "storage"],
  [/\bjobs\.cfg$/, "backups"],
  [/\breplication\.cfg$/, "replication"],
  [/\bnotifications\.cfg$/, "notifications"],
  [/\bcluster\.fw$/, "firewall"],
  [/\bstatus\.cfg$/, "metrics"],
  [/\buser\.cfg$/, "users"],
  [/\bdomains\.cfg$/, "realms"],
  [/\bdatacenter\.cfg$/, "options"],
];

/** Returns the view for a problem. A code without views of its own leads to the problem's object. */
export function placeOf(problem: Problem, cluster: Cluster): Route | undefined {
  const { object, nodes, values } = problem;
  const tab = FILE_TABS.find(([pattern]) => pattern.test(String(values.file)))?.[1];
  if (tab !== undefined) return { view: "datacenter", tab };
  const [, vmid, host] = /(?:\/(\d+)|([^/]+)\/host)\.fw$/.exec(String(values.file)) ?? [];
  if (vmid !== undefined) return { view: "guest", vmid: Number(vmid), tab: "firewall" };
  if (host !== undefined) return { view: "node", node: host, tab: "firewall" };
  const views = declaredOf(problem).view;
  if (object.type === "guest" && (views?.guest ?? !views))
    return { view: "guest", vmid: Number(object.id), tab: views?.guest };
  if (object.type === "storage" && (views?.storage ?? !views)) {
    const hasIt = cluster.nodes.filter(({ storages }) => storages.some(({ name }) => name === object.id));
    const node = hasIt.find(({ name }) => nodes.includes(name)) ?? hasIt[0];
    return node
      ? { view: "storage", node: node.name, storage: object.id }
      : { view: "datacenter", tab: "storage" };
  }
  const node = object.type === "node" ? object.id : nodes[0];
  if (node !== undefined && views?.node) return { view: "node", node, tab: views.node };
  if (views?.datacenter) return { view: "datacenter", tab: views.datacenter };
  return object.type === "node" ? { view: "node", node: object.id } : undefined;
}
