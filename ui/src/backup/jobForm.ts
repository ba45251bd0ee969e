/** Converts backup jobs between their form and the API. Pure. */

import type { BackupJob } from "../api/backupJobs";
import type { Parameters } from "../api/client";
import type { Dictionary } from "../i18n/en";
import type { FurtherPlaces } from "./places";

/** How a job selects its VMs. */
export const SELECTION_MODES = ["all", "exclude", "vmid", "pool"] as const;
export type SelectionMode = (typeof SELECTION_MODES)[number];

/** The choices for retention: follow the storage's rules, keep all backups, or follow the job's own rules. */
export const RETENTIONS = ["storage", "all", "rules"] as const;
export type Retention = (typeof RETENTIONS)[number];

export const RULES = [
  "keep-last",
  "keep-hourly",
  "keep-daily",
  "keep-weekly",
  "keep-monthly",
  "keep-yearly",
] as const;

/** Settings that are on or off. Off is the default. */
export const FLAGS = ["restore-test", "repeat-missed", "protected", "settings"] as const;
/** Settings that are texts or numbers, in the order of the form. */
export const TEXTS = [
  ...["schedule", "storage", "second-node", "second-storage", "node", "mode", "compress", "comment"],
  ...["offsite-storage", "second-prune-backups", "restore-test-days"],
  ...["notes-template", "notification-mode", "mailto", "mailnotification"],
  ...["bwlimit", "ionice", "zstd", "lockwait", "stopwait", "script", "dumpdir"],
] as const;

/** The part of a form that selects the VMs. Snapshot jobs have it too. */
export interface Selection {
  choice: SelectionMode;
  /** The VMs that are selected or excluded. */
  vmids: readonly string[];
  pool: string;
}

/** The settings of a job that select its VMs. */
type Selecting = Pick<BackupJob, "all" | "exclude" | "vmid" | "pool" | "node">;

export interface JobForm extends Selection {
  enabled: boolean;
  retention: Retention;
  /** How many backups each retention rule keeps, by the rule's name. */
  rules: Values;
  /** All other settings, by name. An empty string means that the setting is not set. */
  values: Values;
}

type Values = Readonly<Record<string, string>>;

/** The form of a new job. Except for the schedule, `values` only shows what the server does by default. */
export const NEW_JOB: JobForm = {
  enabled: true,
  choice: "all",
  vmids: [],
  pool: "",
  retention: "rules",
  rules: { "keep-daily": "7", "keep-weekly": "4" },
  values: {
    schedule: "02:00",
    "repeat-missed": "1",
    "notes-template": "{{guestname}}",
  },
};

/** How many backups each retention rule keeps, by the rule's name. */
export type Rules = Readonly<Record<string, string>>;

/** Parses the setting `prune-backups`. */
export const readRules = (text: unknown): Rules =>
  Object.fromEntries(splitList(text).map((rule) => rule.split("=") as [string, string]));

/** Returns the rules that keep something. */
export const activeRules = (rules: Rules) => RULES.filter((rule) => Number(rules[rule]) > 0);

/** Returns the setting `prune-backups`. It is empty if no rule keeps anything. */
export const printRules = (rules: Rules): string =>
  activeRules(rules)
    .map((rule) => `${rule}=${rules[rule]}`)
    .join();

export function readJob(row: BackupJob): JobForm {
  const job: BackupJob = { ...row, ...row["kvorum-defaults"] };
  const { "keep-all": keepAll, ...rules } = readRules(job["prune-backups"]);
  const keepsAll = isOn(keepAll) || job.remove === 0;
  const texts = TEXTS.map((name) => [name, textOf(job[name])] as const);
  const flags = FLAGS.map((name) => [name, isOn(job[name]) ? "1" : ""] as const);
  return {
    enabled: Boolean(job.enabled),
    ...readSelection(job),
    retention: keepsAll ? "all" : Object.keys(rules).length > 0 ? "rules" : "storage",
    rules: Object.keys(rules).length > 0 ? rules : NEW_JOB.rules,
    values: Object.fromEntries([...texts, ...flags, ["remove", keepsAll && !isOn(keepAll) ? "0" : ""]]),
  };
}

export const readSelection = (job: Selecting): Selection => ({
  choice: selectionModeOf(job),
  vmids: splitList(job.exclude ?? job.vmid),
  pool: job.pool ?? "",
});

export function selectionModeOf(job: Selecting): SelectionMode {
  if (job.exclude !== undefined) return "exclude";
  if (isOn(job.all)) return "all";
  return job.pool === undefined ? "vmid" : "pool";
}

/** Describes the second place of a job in words. It is empty if the job has none. */
export function secondText({ second }: Dictionary["backupJobs"], node = "", storage = ""): string {
  const parts = [
    node && (node === "auto" ? second.auto : second.node(node)),
    storage && second.storage(storage),
  ];
  return parts.filter(Boolean).join(", ");
}

/** Describes each place that gets a copy of a job's backups. */
export const copyTexts = (t: Dictionary["backupJobs"], places: FurtherPlaces): string[] =>
  [
    secondText(t, places["second-node"], places["second-storage"]),
    places["offsite-storage"] ? t.offsite.place(places["offsite-storage"]) : "",
  ].filter(Boolean);

/** Returns whether the second place is another storage. Only then can it have a retention of its own. */
export const hasSecondStorage = (values: Values): boolean =>
  Boolean(values["second-storage"]) && values["second-storage"] !== values.storage;

/** Describes the VMs of a job in words. `nameOf` returns the name of a VM by its ID. */
export function selectionText(
  { chosen }: Dictionary["backupJobs"],
  job: Selecting,
  nameOf: (vmid: string) => string,
): string {
  const names = splitList(job.exclude ?? job.vmid)
    .map(nameOf)
    .join(", ");
  const text = {
    all: chosen.all,
    exclude: chosen.exclude(names),
    vmid: chosen.vmid(names),
    pool: chosen.pool(String(job.pool)),
  }[selectionModeOf(job)];
  return job.node === undefined ? text : chosen.onNode(text, job.node);
}

/**
 * Returns whether the form can be saved: it needs a schedule, a destination, a selection of VMs and a valid
 * retention.
 */
export function isComplete({ retention, rules, values, ...selection }: JobForm): boolean {
  if (!values.schedule || (!values.storage && !values.dumpdir)) return false;
  if (retention === "rules" && Object.values(rules).every((count) => !(Number(count) > 0))) return false;
  return hasGuests(selection);
}

export const hasGuests = ({ choice, vmids, pool }: Selection): boolean =>
  choice === "pool" ? pool !== "" : choice === "all" || vmids.length > 0;

/**
 * Returns the API parameters for the form.
 * For an existing job, it returns only those that differ from `before`.
 */
export function printJob(form: JobForm, before?: JobForm): Parameters {
  const newSettings = settingsOf(form);
  const oldSettings = before ? settingsOf(before) : {};
  const selection = selectionOf(form);
  const sameSelection =
    before !== undefined && JSON.stringify(selection) === JSON.stringify(selectionOf(before));
  const changed = Object.entries(newSettings).filter(([key, value]) => value !== oldSettings[key]);
  const deleted = Object.keys(oldSettings).filter((key) => !(key in newSettings));
  if (before?.choice === "exclude" && form.choice === "all") deleted.push("exclude");
  return {
    ...(sameSelection ? {} : selection),
    ...Object.fromEntries(changed),
    ...(deleted.length > 0 ? { delete: deleted.join() } : {}),
  };
}

/**
 * Returns the API parameters for a new job: what the user has changed, and what the server has no default for.
 * `secondNode` is the second place that the server chooses for the form's storage.
 */
export function printNewJob(form: JobForm, secondNode: string): Parameters {
  const { values } = form;
  const usual: Values = { ...NEW_JOB.values, schedule: "", settings: "1", "second-node": secondNode };
  const chosen = Object.entries(printJob(form)).filter(([key, value]) => value !== usual[key]);
  return {
    ...Object.fromEntries(chosen),
    ...(!values["repeat-missed"] && { "repeat-missed": 0 }),
    ...(!values.settings && !values.dumpdir && { settings: 0 }),
    ...(!values["notes-template"] && { "notes-template": "" }),
    ...(secondNode && !values["second-node"] && { "second-copy": 0 }),
  };
}

/**
 * Returns the parameters that select the VMs.
 * They replace the old selection, except that `all` keeps `exclude`.
 */
export function selectionOf({ choice, vmids, pool }: Selection): Parameters {
  if (choice === "pool") return { pool };
  if (choice === "vmid") return { vmid: vmids.join() };
  return choice === "exclude" ? { all: 1, exclude: vmids.join() } : { all: 1 };
}

function settingsOf({ enabled, retention, rules, values }: JobForm): Record<string, string> {
  const { remove = "", ...others } = values;
  const settings = {
    ...others,
    "second-prune-backups": hasSecondStorage(values) ? (values["second-prune-backups"] ?? "") : "",
    enabled: enabled ? "" : "0",
    remove: retention === "all" ? remove : "",
    "prune-backups": { storage: "", all: remove === "0" ? "" : "keep-all=1", rules: printRules(rules) }[
      retention
    ],
  };
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== ""));
}

const isOn = (value: unknown): boolean => value === true || /^(1|on|yes|true)$/.test(String(value));

/** Returns a setting as a parameter. The API returns some settings as objects or lists. */
function textOf(value: unknown): string {
  if (typeof value === "string" || typeof value === "number") return String(value);
  if (typeof value !== "object" || value === null) return "";
  if (Array.isArray(value)) return value.join();
  return Object.entries(value)
    .map((pair) => pair.join("="))
    .join();
}

const splitList = (text: unknown): string[] =>
  textOf(text)
    .split(/[\s,;]+/)
    .filter(Boolean);
