/** The requests of "Protect": its plan, and its task. */

import type { Answer } from "./answers";
import { call } from "./client";
import { startTask } from "./live";
import { keepPreviousData, useQuery } from "./query";
import { on } from "./topics";

const PATH = "/kvorum/cluster/protect";

export type Plan = Answer<typeof PATH>;

/** The parameters that the user has set. The server proposes the others. */
export type Choices = Partial<
  Record<"replica" | "ha" | "backup" | "incremental" | "offsite" | "restart", 0 | 1> &
    Record<"target" | "mode" | "replica-schedule" | "prune-points", string> &
    Record<"storage" | "prune-backups", string>
>;

/** Returns the steps that the guests lack. After a change of the choices, the last plan stays meanwhile. */
export const usePlan = (vmids: readonly number[], choices: Choices, pollMs: number | false = false) =>
  useQuery({
    queryKey: ["protect", vmids, choices],
    refetchInterval: pollMs,
    changedBy: [on.members, on.storages, on.file("jobs.cfg"), on.file("replication.cfg")],
    queryFn: () => call("GET", PATH, { vms: vmids.join(), ...choices }),
    placeholderData: keepPreviousData,
    gcTime: 0,
  });

/** Starts the task, and returns its UPID. */
export const protectGuests = (vmids: readonly number[], choices: Choices): Promise<string> =>
  startTask("POST", PATH, { vms: vmids.join(), ...choices });
