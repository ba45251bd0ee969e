/** The requests that plan, start and steer the update of the whole cluster. */

import type { Answer, Item } from "./answers";
import { words } from "../i18n/current";
import { ApiError, call, csrfHeaders, parseAnswer } from "./client";
import { callAndRefresh, refreshAll, startTask } from "./live";
import { POLL_MS, useQuery } from "./query";
import { NOTHING, on } from "./topics";

export type Plan = Answer<"/kvorum/cluster/update/plan">;
export type PlannedNode = Item<Plan["nodes"]>;
export type PlannedGuest = Item<PlannedNode["guests"]>;
export type Remark = Item<Plan["obstacles"]>;
export type Progress = Answer<"/kvorum/cluster/update">;

export interface Choices {
  reboot: string;
  immovable: string;
}

/** The polling interval while an update runs. Its steps have no events. */
const RUNNING_POLL_MS = 1_500;

export const useProgress = () =>
  useQuery({
    queryKey: ["cluster-update"],
    changedBy: [on.file("cluster-update.json"), on.time],
    queryFn: () => call("GET", "/kvorum/cluster/update"),
    refetchInterval: ({ state }) => (state.data?.state === "running" ? RUNNING_POLL_MS : POLL_MS),
  });

/** Returns the plan. Every node works for it, so it is read again only when `revision` changes. */
export const usePlan = (choices: Choices, revision: unknown, enabled = true) =>
  useQuery({
    queryKey: ["cluster-update-plan", choices, revision],
    changedBy: NOTHING,
    queryFn: () => call("GET", "/kvorum/cluster/update/plan", { ...choices }),
    gcTime: 0,
    enabled,
  });

/** Starts the task that refreshes all nodes' lists of packages, and returns its UPID. */
export const refreshLists = (): Promise<string> => callAndRefresh("POST", "/kvorum/cluster/update/refresh");

/** Uploads a package file of Kvorum, and returns the UPID of the task that gives it to all nodes. */
export async function uploadPackage(file: File): Promise<string> {
  const path = "/kvorum/cluster/update/upload";
  const body = new FormData();
  body.append("filename", file, file.name);
  const response = await fetch(`/api2/json${path}`, { method: "POST", headers: csrfHeaders(), body }).catch(
    () => {
      throw new ApiError(0, { message: words().errors.silent });
    },
  );
  const { data, failure } = await parseAnswer(
    response.status,
    response.statusText,
    await response.text(),
    path,
  );
  if (failure) throw failure;
  void refreshAll();
  return String(data);
}

export async function forgetPackage(): Promise<void> {
  await call("DELETE", "/kvorum/cluster/update/package");
}

export async function startUpdate(choices: Choices, digest: string): Promise<void> {
  await startTask("POST", "/kvorum/cluster/update", { ...choices, digest });
}

async function steer(action: "pause" | "continue" | "cancel"): Promise<void> {
  await callAndRefresh("POST", `/kvorum/cluster/update/${action}`);
}

export const pauseUpdate = () => steer("pause");
export const continueUpdate = () => steer("continue");
export const cancelUpdate = () => steer("cancel");
