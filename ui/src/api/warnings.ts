/** Collects the warnings that the user's changes have caused, until they are dismissed. */

import { useSyncExternalStore } from "react";
import { loadSentences } from "../errors/sentences";
import { currentLanguage } from "../i18n/current";
import type { Cause } from "./client";

/** An answer with warnings. */
export interface Warned {
  warnings?: readonly string[];
  /** Maps the text of a warning to its cause, if it has one. */
  warning_causes?: Readonly<Record<string, Cause>>;
}

export interface Warning {
  text: string;
  cause?: Cause | undefined;
}

/** Returns an answer's warnings, with the page's sentences in place of all texts whose code it knows. */
export async function readWarnings({ warnings = [], warning_causes: causes }: Warned): Promise<Warning[]> {
  const sentenceFor = causes && (await loadSentences());
  return warnings.map((text) => {
    const cause = causes?.[text];
    return { text: (cause && sentenceFor?.(cause, currentLanguage())) ?? text, cause };
  });
}

/** A warning that the page shows. `since` is in ms. */
export type ShownWarning = Warning & { since: number };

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

export function addWarnings(added: readonly Warning[]): void {
  const all = [...warnings, ...added.map((warning) => ({ ...warning, since: Date.now() }))];
  if (added.length > 0) setWarnings([...new Map(all.map((warning) => [warning.text, warning])).values()]);
}

export function removeWarnings(ended: readonly ShownWarning[]): void {
  if (ended.length > 0) setWarnings(warnings.filter((warning) => !ended.includes(warning)));
}

export const dismissWarnings = (): void => setWarnings([]);

/** Takes note of the answer to a change. */
export async function noteAnswer(answer: Warned & { data?: unknown }): Promise<void> {
  if (typeof answer.data === "string" && answer.data.startsWith("UPID:")) startedTasks.add(answer.data);
  // The page marks a pending change beside its setting.
  addWarnings((await readWarnings(answer)).filter(({ cause }) => cause?.code !== "change-pending"));
}

export const useWarnings = (): readonly ShownWarning[] => useSyncExternalStore(subscribe, () => warnings);
