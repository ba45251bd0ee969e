/** Collects the warnings that the user's changes have caused, until they end. */

import { useSyncExternalStore } from "react";
import { loadSentences } from "../errors/sentences";
import { currentLanguage } from "../i18n/current";
import type { Cause } from "./client";
import type { TaskRow } from "./types";

/** An answer with warnings. */
export interface Warned {
  warnings?: readonly string[];
  /** Maps the text of a warning to its cause, if it has one. */
  warning_causes?: Readonly<Record<string, Cause>>;
}

export interface Warning {
  text: string;
  cause?: Cause | undefined;
  /** The task that has logged the warning. */
  task?: TaskRow;
}

/** Returns an answer's warnings, with the page's sentences in place of all texts whose code it knows. */
export async function readWarnings({ warnings = [], warning_causes: causes }: Warned): Promise<Warning[]> {
  const sentenceFor = causes && (await loadSentences());
  return warnings.map((text) => {
    const cause = causes?.[text];
    return { text: (cause && sentenceFor?.(cause, currentLanguage())) ?? text, cause };
  });
}

/** Returns each text once. Texts that differ only in their guest become one, with all ids. */
export function mergedTexts(found: readonly Warning[]): string[] {
  const guest = /(?<=VM |[Cc]ontainer )\d+/;
  const ids = new Map<string, Set<string | undefined>>();
  for (const { text } of found) {
    const key = text.replace(guest, "0");
    ids.set(key, new Set(ids.get(key)).add(guest.exec(text)?.[0]));
  }
  return [...ids].map(([key, all]) => key.replace(guest, [...all].join(", ")));
}

/** A warning that the page shows. `since` is in ms. `setting` is the path of the PUT that has caused it. */
export type ShownWarning = Warning & { since: number; setting: string | undefined };

/** The codes that get no box: a dialog has said it before, a view shows it in place, or nothing is to be done. */
const QUIET = new Set<string | undefined>([
  "breaks-dependents",
  "change-pending",
  "ha-replica-pending",
  "image-not-refreshed",
  "node-not-shut-down",
  "snapshot-job-leaves-out",
  "storage-has-guests",
  "storage-untested",
  "sync-ended",
  "sync-pending",
  "sync-without-trim",
  "third-vote-removed",
]);
export const needsUser = ({ cause }: Warning): boolean => !QUIET.has(cause?.code);

/** The warnings with which the user has confirmed the last change in this view. */
let agreed: readonly Warning[] = [];
export function agreeTo(shown: readonly Warning[]): void {
  agreed = shown;
}
/** The reason does not count, because a new disk gets its name only by the change. */
const topicOf = ({ text, cause }: Warning): string =>
  cause ? [cause.code, cause.values.vmid, cause.values.node, cause.values.storage].join() : text;
export const isNews = (warning: Warning): boolean =>
  needsUser(warning) && !agreed.some((known) => topicOf(known) === topicOf(warning));

/** A dialog may open another view when it closes. Its warnings belong to that view. */
const UNREAD_MS = 1000;

let warnings: readonly ShownWarning[] = [];
const listeners = new Set<() => void>();
/** The UPIDs of the tasks that this window has started. Their warnings come at the end of their logs. */
export const startedTasks = new Set<string>();

function setWarnings(next: readonly ShownWarning[]): void {
  warnings = next;
  for (const listener of listeners) listener();
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function addWarnings(found: readonly Warning[], setting?: string): void {
  const added = found.filter(isNews);
  const all = [...warnings, ...added.map((warning) => ({ ...warning, since: Date.now(), setting }))];
  if (added.length > 0) setWarnings([...new Map(all.map((warning) => [warning.text, warning])).values()]);
}

export function removeWarnings(ended: readonly ShownWarning[]): void {
  if (ended.length > 0) setWarnings(warnings.filter((warning) => !ended.includes(warning)));
}

export const dismissWarnings = (): void => setWarnings([]);

const isKey = ({ cause }: Warning): boolean => cause?.code === "key-to-save";

/** Ends the warnings of the view that the user leaves. The list of problems has those that last, but no key. */
export function leaveWarnings(): void {
  agreeTo([]);
  removeWarnings(warnings.filter((warning) => warning.since + UNREAD_MS < Date.now() && !isKey(warning)));
}

/** The warnings about gaps in one guest's HA. */
const GAPS = [
  "ha-no-other-node",
  "ha-replica-pending",
  "ha-immovable",
  "ha-stays-on-node",
  "ha-stays-off",
  "ha-no-room",
  "ha-leaves-behind",
  "ha-node-unfit",
  "ha-node-uncertain",
  "ha-starts-when-armed",
];

/** Ends the warnings about a guest's HA, because the user has agreed to the loss before the change. */
export const acceptGaps = (vmid: number): void =>
  removeWarnings(
    warnings.filter(({ cause }) => cause && GAPS.includes(cause.code) && cause.values.vmid === vmid),
  );

/** Takes note of the answer to a change. Its warnings replace those of an earlier change of `setting`. */
export async function noteAnswer(answer: Warned & { data?: unknown }, setting?: string): Promise<void> {
  if (typeof answer.data === "string" && answer.data.startsWith("UPID:")) startedTasks.add(answer.data);
  if (setting !== undefined)
    removeWarnings(warnings.filter((warning) => warning.setting === setting && !isKey(warning)));
  addWarnings(await readWarnings(answer), setting);
}

export const useWarnings = (): readonly ShownWarning[] => useSyncExternalStore(subscribe, () => warnings);
