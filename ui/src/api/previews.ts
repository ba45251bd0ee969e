/** Asks the server which warnings a change would cause. A dialog passes the answer to its attempt's `ask`. */

import type { Guest } from "../tree/model";
import { call, type Parameters } from "./client";
import type { Settings } from "./guest";
import { needsUser, readWarnings, type Warned, type Warning } from "./warnings";

/** A failed preview has no warnings. The change itself then reports the error, or warns afterwards. */
const warningsOf = async (answer: Promise<Warned>): Promise<Warning[]> =>
  (await readWarnings(await answer.catch(() => ({})))).filter(needsUser);

export async function previewSettings({ vmid, resource }: Guest, settings: Settings): Promise<Warning[]> {
  if (!resource.hastate) return [];
  const setting = Object.entries(settings)
    .filter(([key, value]) => value !== undefined && key !== "digest" && key !== "delete")
    .map(([key, value]) => `${key}=${String(value)}`);
  return warningsOf(
    call("POST", "/kvorum/cluster/ha/preview-guest", { vmid, setting, delete: settings.delete }),
  );
}

export const previewResource = (sid: string, isStarted: boolean) =>
  warningsOf(call("POST", "/kvorum/cluster/ha/preview-resource", { sid, started: Number(isStarted) }));

/** Without `nodes`, no node keeps the storage. */
export const previewStorage = (storage: string, change: { nodes?: string | undefined }) =>
  warningsOf(call("POST", "/kvorum/cluster/ha/preview-storage", { storage, ...change }));

export const previewForward = (settings: Parameters) =>
  warningsOf(call("GET", "/kvorum/cluster/forward-preview", settings));
