/** Judges each guest's backup, replica and HA, and finds the backups of deleted guests. Pure. */

import type { Row } from "../api/answers";
import type { BackupLocation, BackupRow, LastBackup } from "../api/backup";
import type { BackupJob } from "../api/backupJobs";
import type { NodeOutlook } from "../api/ha";
import type { ReplicationRow } from "../api/replication";
import type { GuestConfig } from "../api/types";
import { covers } from "../backup/lastResult";
import { bindMounts, localMounts, mountGaps, type MountGap } from "../guest/mounts";
import { fatesOf, outcomeText, stateLabel, type Fate } from "../ha/model";
import type { Dictionary } from "../i18n/en";
import type { ProtectionText } from "../i18n/protection";
import type { Language } from "../i18n/text";
import { duration } from "../i18n/units";
import { isOutOfSync, stateOf, syncText } from "../replication/model";
import { isOffline, sharedStorages, type Cluster, type Guest } from "../tree/model";

/** How much a finding needs the user, the least first. */
export const LEVELS = ["fine", "neutral", "gap", "broken"] as const;
export type Level = (typeof LEVELS)[number];

export interface Finding {
  level: Level;
  text: string;
}

export interface Coverage {
  guest: Guest;
  backup: Finding;
  /** The mount points of a container that its backups leave out. */
  mounts: Finding[];
  /** One for each job. Empty on a single node, like `ha`. */
  replicas: Finding[];
  ha: Finding[];
  worst: Level;
}

export interface Sources {
  backupJobs: readonly BackupJob[];
  lastBackups: readonly LastBackup[];
  jobs: readonly Row<"/cluster/replication">[];
  /** The jobs with their states, by id. A silent node's jobs are missing. */
  states: ReadonlyMap<string, ReplicationRow>;
  outlook: readonly NodeOutlook[];
  /** The configurations of the containers, by id, as far as they are known. */
  configs: ReadonlyMap<number, GuestConfig | undefined>;
  /** In Unix seconds. */
  now: number;
  language: Language;
}

export const rankOf = (findings: readonly Finding[]): number =>
  Math.max(0, ...findings.map(({ level }) => LEVELS.indexOf(level)));

export const needsUser = (level: Level): boolean => level === "gap" || level === "broken";

/** Returns a row for each guest but the templates. Failures come first, then the guests with the most gaps. */
export function coverageOf(cluster: Cluster, sources: Sources, t: Dictionary, p: ProtectionText): Coverage[] {
  const backups = new Map(sources.lastBackups.map((row) => [row.vmid, row]));
  const fates = new Map(sources.outlook.flatMap(fatesOf).map((fate) => [fate.vmid, fate]));
  const jobs = new Map<number, ReplicationRow[]>();
  for (const job of sources.jobs)
    jobs.set(parseInt(job.id), [...(jobs.get(parseInt(job.id)) ?? []), { target: "", ...job }]);
  const enabled = sources.backupJobs.filter((job) => job.enabled);
  const hasPeers = cluster.nodes.length > 1;
  const rows = cluster.guests
    .filter(({ state }) => state !== "template")
    .map((guest) => {
      const fate = fates.get(guest.vmid);
      const hasJob = enabled.some((job) => covers(job, guest));
      const backup = backupFinding(backups.get(guest.vmid), hasJob, sources.now, t, p);
      const own = jobs.get(guest.vmid)?.map((job) => replicaFinding(job, sources, t, p));
      const isShared = fate?.target !== undefined && !fate.replica;
      const none: Finding = { level: "neutral", text: isShared ? p.coverage.needless : p.coverage.none };
      const leftOut = mountGaps(sources.configs.get(guest.vmid));
      const mounts = gapOf(namesOf(leftOut), p.coverage.without);
      const unreplicated = own ? gapOf(namesOf(bindMounts(leftOut)), p.coverage.without) : [];
      const replicas = hasPeers ? [...(own ?? [none]), ...unreplicated] : [];
      const bound = gapOf(localMounts(leftOut), p.coverage.bound);
      const ha = hasPeers ? [haFinding(guest, fate, cluster, t, p), ...bound] : [];
      const all = [backup, ...mounts, ...replicas, ...ha];
      const gaps = all.filter(({ level }) => needsUser(level)).length;
      return { guest, backup, mounts, replicas, ha, worst: LEVELS[rankOf(all)] ?? "fine", gaps };
    });
  return rows.sort((a, b) => Number(b.worst === "broken") - Number(a.worst === "broken") || b.gaps - a.gaps);
}

const namesOf = (gaps: readonly MountGap[]): string[] => gaps.map(({ name }) => name);

/** Returns one finding that names these mount points, or none if there are none. */
const gapOf = (names: readonly string[], text: (names: string) => string): Finding[] =>
  names.length > 0 ? [{ level: "gap", text: text(names.join(", ")) }] : [];

function backupFinding(
  backup: LastBackup | undefined,
  hasJob: boolean,
  now: number,
  t: Dictionary,
  { coverage: p }: ProtectionText,
): Finding {
  const ago = (time: number) => t.replication.ago(duration(Math.max(0, now - time)));
  if (backup?.failed) return { level: "broken", text: p.failed(ago(backup.failed)) };
  if (!backup?.last) return { level: backup?.overdue ? "broken" : "gap", text: hasJob ? p.notYet : p.none };
  if (backup.overdue) return { level: "broken", text: p.overdue(ago(backup.last)) };
  return hasJob
    ? { level: "fine", text: ago(backup.last) }
    : { level: "gap", text: p.noJob(ago(backup.last)) };
}

function replicaFinding(
  { id, target }: ReplicationRow,
  { states, now, language }: Sources,
  t: Dictionary,
  { coverage: p }: ProtectionText,
): Finding {
  const finding = (level: Level, text: string) => ({ level, text: `${target}: ${text}` });
  const row = states.get(id);
  if (row === undefined) return finding("gap", t.unknown);
  const state = stateOf(row, now);
  const sync = syncText(row, t, language);
  if (sync && isOutOfSync(row)) return finding(row.sync_state === "alone" ? "broken" : "gap", sync);
  if (state === "failed") return finding("broken", p.runFailed);
  if (state === "unusable" || state === "overdue" || state === "offline")
    return finding("broken", t.replication.states[state]);
  if (state === "disabled" || state === "removing") return finding("gap", t.replication.states[state]);
  if (sync) return finding("fine", sync);
  if (!row.last_sync) return finding("gap", p.notYet);
  if (row.replica_state === "complete") return finding("fine", p.complete);
  return finding("fine", t.replication.ago(duration(Math.max(0, now - row.last_sync))));
}

function haFinding(
  { node, resource: { hastate } }: Guest,
  fate: Fate | undefined,
  cluster: Cluster,
  t: Dictionary,
  { coverage: p }: ProtectionText,
): Finding {
  if (isOffline(cluster, node)) return { level: "broken", text: p.offline(node) };
  if (hastate === undefined) return { level: "gap", text: t.guest.notManaged };
  if (fate?.target !== undefined) return { level: "fine", text: outcomeText(fate, t) };
  if (fate)
    return { level: fate.isOff && hastate !== "error" ? "gap" : "broken", text: outcomeText(fate, t) };
  const level =
    hastate === "error" ? "broken" : ["ignored", "disabled"].includes(hastate) ? "gap" : "neutral";
  return { level, text: p.managed(stateLabel(hastate, t)) };
}

/** Returns the storages that take backups: each shared one once, and the local ones of each node. */
export function allLocations(cluster: Cluster): {
  reachable: BackupLocation[];
  unreachable: BackupLocation[];
} {
  const local = cluster.nodes.flatMap(({ storages }) => storages.filter(({ resource }) => !resource.shared));
  const storages = [...sharedStorages(cluster), ...local].filter(({ resource }) =>
    resource.content?.split(",").includes("backup"),
  );
  const those = (reachable: boolean) =>
    storages
      .filter(({ available }) => available === reachable)
      .map(({ node, name }) => ({ node, storage: name }));
  return { reachable: those(true), unreachable: those(false) };
}

/** Returns each deleted guest's newest backup, and how many it has. `rows` has the newest backup first. */
export function orphans(
  rows: readonly BackupRow[],
  guests: readonly Guest[],
): { newest: BackupRow; count: number }[] {
  const existing = new Set(guests.map(({ vmid }) => vmid));
  const found = new Map<number, { newest: BackupRow; count: number }>();
  for (const row of rows) {
    if (row.vmid === undefined || existing.has(row.vmid)) continue;
    const { newest = row, count = 0 } = found.get(row.vmid) ?? {};
    found.set(row.vmid, { newest, count: count + 1 });
  }
  return [...found.values()];
}
