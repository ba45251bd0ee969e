/** Adds up the guests, processors, memory and storage of the cluster. Pure. */

import type { Verdict } from "../api/verdicts";
import { sharedStorages, type Cluster, type Guest, type Storage } from "../tree/model";

export interface Share {
  used: number;
  total: number;
}

export interface Totals {
  /** The running guests, of all guests but templates. */
  guests: Share;
  /** The online nodes, of all nodes. */
  nodes: Share;
  /** In processors: a node with 8 processors and a load of 50 % uses 4. */
  cpus: Share;
  memory: Share;
  storage: Share;
}

/** Returns each shared storage once, and the local storages of the nodes that are not offline. */
export function distinctStorages(cluster: Cluster): Storage[] {
  const local = cluster.nodes
    .filter(({ state }) => state !== "offline")
    .flatMap(({ storages }) => storages.filter(({ resource }) => !resource.shared));
  return [...sharedStorages(cluster), ...local];
}

/** The server gives the short-lived guests of restore tests the ids from this one on. */
const FIRST_TEST_ID = 999_990_000;

/** Returns all guests but templates and those of restore tests. */
export const countedGuests = ({ guests }: Cluster): Guest[] =>
  guests.filter(({ vmid, state }) => state !== "template" && vmid < FIRST_TEST_ID);

/** Counts only what guests can use now: the online nodes, and the available storages for guests' disks. */
export function totalsOf(cluster: Cluster): Totals {
  const guests = countedGuests(cluster);
  const online = cluster.nodes.filter(({ state }) => state === "online");
  const reports = online.flatMap(({ resource }) => resource ?? []);
  const storages = distinctStorages(cluster)
    .filter(({ available, resource }) => available && /\b(images|rootdir)\b/.test(resource.content ?? ""))
    .map(({ resource }) => resource);
  return {
    guests: { used: guests.filter(({ state }) => state === "running").length, total: guests.length },
    nodes: { used: online.length, total: cluster.nodes.length },
    cpus: sum(reports.map(({ cpu = 0, maxcpu = 0 }) => ({ used: cpu * maxcpu, total: maxcpu }))),
    memory: sum(reports.map(({ mem = 0, maxmem = 0 }) => ({ used: mem, total: maxmem }))),
    storage: sum(storages.map(({ disk = 0, maxdisk = 0 }) => ({ used: disk, total: maxdisk }))),
  };
}

/** A template counts only if its backup is broken, as in `pvecm protection`. */
export const isCounted = ({ template, level }: Verdict): boolean => !template || level === "broken";

/** Returns the protected guests, of all guests. */
export function protectionOf(verdicts: readonly Verdict[]): Share & { severity: string | undefined } {
  const levels = verdicts.filter(isCounted).map(({ level }) => level);
  const [used, total] = [levels.filter((level) => level === "fine").length, levels.length];
  const severity = levels.includes("broken") ? "error" : used < total ? "warning" : "none";
  return { used, total, severity: total > 0 ? severity : undefined };
}

const sum = (shares: Share[]): Share =>
  shares.reduce((a, b) => ({ used: a.used + b.used, total: a.total + b.total }), { used: 0, total: 0 });
