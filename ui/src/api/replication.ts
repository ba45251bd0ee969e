/** The requests for replication jobs. */

import type { Having, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { useQueries, useQuery } from "./query";
import { on } from "./topics";

/** The polling interval. Replication jobs have no events, and may run every few seconds. */
const POLL_MS = 3_000;
const JOBS = [on.file("replication.cfg"), on.taskEnd, on.members] as const;

/** A row of GET /nodes/{node}/replication. Times are Unix seconds, and 0 means never. */
export type ReplicationRow = Having<Row<"/nodes/{}/replication">, "id"> & { target: string };

/** Returns the jobs of a node with their states. A job in a file that was edited by hand may lack its target. */
async function readJobs(node: string, guest?: number): Promise<ReplicationRow[]> {
  const rows = await call("GET", `/nodes/${encodeURIComponent(node)}/replication`, { guest });
  return rows.map((row) => ({ target: "", ...row }));
}

export const useReplication = (node: string, guest: number) =>
  useQuery({
    queryKey: ["replication", node, guest],
    changedBy: [...JOBS, on.time],
    queryFn: () => readJobs(node, guest),
    refetchInterval: POLL_MS,
  });

/** Returns the settings of all jobs that the user may see. */
export const useAllJobs = () =>
  useLive(["replication", "all"], "/cluster/replication", [on.file("replication.cfg")]);

/** Returns the jobs of these nodes' guests with their states, by id. A silent node's jobs are missing. */
export function useJobStates(nodes: readonly string[]) {
  const answers = useQueries({
    queries: nodes.map((node) => ({
      queryKey: ["replication", node],
      changedBy: [...JOBS, on.time],
      queryFn: () => readJobs(node),
    })),
  });
  const rows = answers.flatMap(({ data, error }) => (error ? [] : (data ?? [])));
  return {
    states: new Map(rows.map((row) => [row.id, row])),
    now: Math.max(0, ...answers.map(({ dataUpdatedAt }) => dataUpdatedAt)) / 1000,
    isPending: answers.some(({ isPending }) => isPending),
  };
}

/** A row of GET /kvorum/copies/ID. The kind `unknown` stands for a node that did not answer. */
export type CopyRow = Row<"/kvorum/copies/{}">;

/** Returns the copies of a guest's disks on all nodes, the newest first, and then its primary. */
export const useCopies = (vmid: number) =>
  useLive(["replication", "copies", vmid], `/kvorum/copies/${vmid}`, [...JOBS, on.time], {
    parameters: { primary: 1 },
    missing: null,
  });

/** Returns the ids of the VMs that no longer exist, but have copies. */
export const useRemovedGuests = () =>
  useLive(["replication", "copies"], "/kvorum/orphaned-copies", [...JOBS, on.time], { missing: null });

// Each of the following requests returns its task's UPID.

/** Starts a guest whose disk has failed from the replica of a job. */
export const recoverFrom = (vmid: number, node: string, job: string): Promise<string> =>
  callAndRefresh("POST", `/kvorum/copies/${vmid}/recover`, { node, copy: job, "source-is-off": 0 });

export const cloneCopy = (vmid: number, { node, copy }: CopyRow, newid: string, start: boolean) =>
  call("POST", `/kvorum/copies/${vmid}/clone`, { node, copy, newid, start: start ? 1 : 0 });

export const deleteCopy = (vmid: number, { node, copy }: CopyRow, force: boolean): Promise<string> =>
  callAndRefresh("DELETE", `/kvorum/copies/${vmid}`, { node, copy, force: force ? 1 : 0 });

const SLOW_POLL_MS = 30_000;

/** Returns a guest's enabled jobs; undefined while they are unknown. It polls only if there are jobs. */
export function useGuestJobs(
  { node, vmid }: { node: string; vmid: number },
  enabled = true,
): ReplicationRow[] | undefined {
  const { data } = useQuery({
    enabled,
    refetchInterval: ({ state: { data: jobs = [] } }) => {
      if (jobs.length === 0) return false;
      // A first run soon changes what the summary says, and a replica can leave sync at any moment.
      const isChanging = jobs.some((job) => job.mode === "sync" || (job.pid !== undefined && !job.last_sync));
      return isChanging ? POLL_MS : SLOW_POLL_MS;
    },
    queryKey: ["replication", node, vmid],
    changedBy: [...JOBS, on.time],
    queryFn: () => readJobs(node, vmid),
  });
  return data?.filter((job) => !job.disable && job.remove_job === undefined);
}

export const changeJob = (id: string, settings: Parameters) => callAndRefresh("PUT", jobPath(id), settings);
export const addJob = (id: string, target: string, settings: Parameters) =>
  callAndRefresh("POST", "/cluster/replication", { id, target, type: "local", ...settings });
/** Adds a job with the schedule and the rate limit of the job `like`. */
export async function addJobLike({ id, target, like }: Record<"id" | "target" | "like", string>) {
  const { schedule, rate } = await call("GET", jobPath(like));
  await addJob(id, target, { schedule, rate });
}
export const switchJob = (id: string, enabled: boolean) =>
  callAndRefresh("PUT", jobPath(id), { disable: enabled ? 0 : 1 });
export const removeJob = (id: string) => callAndRefresh("DELETE", jobPath(id), {});
export const runJob = (node: string, id: string) =>
  callAndRefresh(
    "POST",
    `/nodes/${encodeURIComponent(node)}/replication/${encodeURIComponent(id)}/schedule_now`,
    {},
  );

export const jobPath = (id: string) => `/cluster/replication/${encodeURIComponent(id)}` as const;
