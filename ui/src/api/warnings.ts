/** Collects the warnings that the user's changes have caused, until the user dismisses them. */

import { useSyncExternalStore } from "react";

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
export function noteAnswer(answer: { data?: unknown; warnings?: readonly string[] }): void {
  addWarnings(answer.warnings ?? []);
  if (typeof answer.data === "string" && answer.data.startsWith("UPID:")) startedTasks.add(answer.data);
}

export const useWarnings = (): readonly string[] => useSyncExternalStore(subscribe, () => warnings);
