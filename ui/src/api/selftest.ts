/** The requests that plan and start a self-test, and read its report. */

import type { Answer } from "./answers";
import { call } from "./client";
import { startTask } from "./live";
import { POLL_MS, useQuery } from "./query";
import { on, ONE_LOOK } from "./topics";

export type Report = Answer<"/kvorum/cluster/selftest">;
export type FailureMode = "outage" | "drill" | "pull-plug";

export const useReport = () =>
  useQuery({
    queryKey: ["selftest"],
    changedBy: [on.file("selftest/"), on.file("selftest-report.json"), on.taskEnd],
    queryFn: () => call("GET", "/kvorum/cluster/selftest"),
    refetchInterval: ({ state }) => (state.data?.running ? POLL_MS : false),
  });

export const usePlan = (mode: FailureMode, node: string) =>
  useQuery({
    queryKey: ["selftest-plan", mode, node],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", "/kvorum/cluster/selftest/plan", { [mode]: node }),
    gcTime: 0,
  });

export const startSelfTest = (parameters: Record<string, string> = {}): Promise<string> =>
  startTask("POST", "/kvorum/cluster/selftest", parameters);

export const anonymousReport = async (): Promise<string> =>
  (await call("GET", "/kvorum/cluster/selftest", { anonymous: 1 })).text;
