/** Collects the warnings that the user's changes have caused, until the user dismisses them. */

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
  code?: string | undefined;
}

/** Returns an answer's warnings, with the page's sentences in place of all texts whose code it knows. */
export async function readWarnings({ warnings = [], warning_causes: causes }: Warned): Promise<Warning[]> {
  const sentenceFor = causes && (await loadSentences());
  return warnings.map((text) => {
    const cause = causes?.[text];
    return { text: (cause && sentenceFor?.(cause, currentLanguage())) ?? text, code: cause?.code };
  });
}

let warnings: readonly string[] = [];
const listeners = new Set<() => void>();
/** The UPIDs of the tasks that this window has started. Their warnings come at the end of their logs. */
export const startedTasks = new Set<string>();

function setWarnings(next: readonly string[]): void {
  warnings = next;
  for (const listener of listeners) listener();
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

export function addWarnings(texts: readonly string[]): void {
  if (texts.length > 0) setWarnings([...new Set([...warnings, ...texts])]);
}

export const dismissWarnings = (): void => setWarnings([]);

/** Takes note of the answer to a change. */
export async function noteAnswer(answer: Warned & { data?: unknown }): Promise<void> {
  if (typeof answer.data === "string" && answer.data.startsWith("UPID:")) startedTasks.add(answer.data);
  addWarnings((await readWarnings(answer)).map(({ text }) => text));
}

export const useWarnings = (): readonly string[] => useSyncExternalStore(subscribe, () => warnings);
