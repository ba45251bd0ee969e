/** Works out what a guest lacks for a replica, HA and backups, and the steps that add it. Pure. */

import type { LastBackup } from "../api/backup";
import type { BackupJob } from "../api/backupJobs";
import type { HaResource, NodeOutlook } from "../api/ha";
import type { ReplicationRow } from "../api/replication";
import type { May } from "../api/rights";
import type { GuestConfig, MigrationCheck } from "../api/types";
import { covers } from "../backup/lastResult";
import { selectionModeOf } from "../backup/jobForm";
import { drivesOf, localCds, localDisks } from "../guest/migration";
import { localMounts, mountGaps } from "../guest/mounts";
import { readProperties } from "../guest/properties";
import { nodesToEnable, type HaStatus } from "../ha/model";
import type { Mode } from "../replication/ModeField";
import { nextId } from "../replication/model";
import { isVm, type Cluster, type Guest, type Node } from "../tree/model";

export const PARTS = ["replica", "ha", "backup"] as const;
export type Part = (typeof PARTS)[number];

export const BACKUP_SCHEDULE = "02:00";

export interface Facts {
  guest: Guest;
  cluster: Cluster;
  may: May;
  config: GuestConfig;
  /** Null if the user may not migrate the guest. */
  check: MigrationCheck | null;
  /** The guest's replication jobs, with their states. */
  jobs: readonly ReplicationRow[];
  ha: HaStatus;
  resource: HaResource | undefined;
  outlook: NodeOutlook | undefined;
  backupJobs: readonly BackupJob[];
  lastBackup: LastBackup | undefined;
  /** The storages of the guest's node that take backups. */
  storages: readonly BackupStorage[];
}

export interface BackupStorage {
  name: string;
  /** Whether the storage is lost together with the guest's node. */
  isLocal: boolean;
}

export interface Choices {
  /** The parts that the user has selected or cleared. */
  wanted: Partial<Record<Part, boolean>>;
  target?: string;
  mode: Mode;
  schedule: string;
  storage?: string;
}

export type Obstacle =
  | { kind: "alone" | "needsReplica" | "noStorage" }
  | { kind: "right" | "noTarget" | "excluded" | "unfit" | "bound"; value: string };

export type Step =
  | { kind: "eject"; drives: [key: string, volume: string][] }
  | { kind: "addJob" | "enableJob" | "replicate"; id: string; target: string }
  | { kind: "enableHa"; nodes: string[] }
  | { kind: "manage"; state: "started" | "stopped"; isListed: boolean }
  | { kind: "schedule"; storage: string; job: BackupJob | undefined }
  | { kind: "backUp"; storage: string };

export interface PartPlan {
  /** What is left to do. Empty if the guest has this part, needs none, or can't get it. */
  steps: Step[];
  obstacle?: Obstacle;
  isChosen: boolean;
}

export interface Plan extends Record<Part, PartPlan> {
  /** The steps of the chosen parts, in their order. */
  steps: Step[];
  hasLocalDisks: boolean;
  targets: string[];
  /** Whether the other nodes lose quorum with the guest's node, so that HA could not start the guest. */
  lacksMajority: boolean;
}

export function planFor(facts: Facts, choices: Choices): Plan {
  const part = (name: Part, found: Step[] | Obstacle, byDefault = true): PartPlan => {
    if (!Array.isArray(found)) return { steps: [], obstacle: found, isChosen: false };
    const privilege = found.map((step) => missingPrivilege(step, facts)).find(Boolean);
    if (privilege) return part(name, { kind: "right", value: privilege });
    return { steps: found, isChosen: found.length > 0 && (choices.wanted[name] ?? byDefault) };
  };
  const targets = targetsOf(facts);
  const hasLocalDisks = localDrives(facts).length > 0;
  const lacksMajority = facts.outlook !== undefined && !facts.outlook.quorate;
  // A take-over disables a job that would overwrite a newer replica. So only the user enables a job.
  const hasOnlyDisabledJobs = facts.jobs.length > 0 && !facts.jobs.some(isActive);
  const replica = part("replica", replicaSteps(facts, choices, targets), !hasOnlyDisabledJobs);
  const getsReplica = replica.isChosen || facts.jobs.some(isActive);
  // Without a majority, HA recovers nothing, and its watchdog resets a node when the other one fails.
  const ha = part("ha", haSteps(facts, getsReplica || !hasLocalDisks), !lacksMajority);
  const backup = part("backup", backupSteps(facts, choices));
  const steps = [replica, ha, backup].flatMap((one) => (one.isChosen ? one.steps : []));
  return { replica, ha, backup, steps, hasLocalDisks, targets, lacksMajority };
}

const isActive = (job: ReplicationRow): boolean => !job.disable && job.remove_job === undefined;
const storageOf = (volume: string): string => volume.split(":")[0] ?? "";

/** Returns the disks that only the guest's node has, as pairs of key and volume. A bind mount is no disk. */
function localDrives({ guest, check, config }: Facts): [string, string][] {
  const volumes = localDisks(check, { inUse: true });
  return drivesOf(config).filter(
    ([key, volume]) =>
      !String(config[key]).includes("media=cdrom") &&
      (volume.startsWith("/") ? isVm(guest) : volumes.includes(volume)),
  );
}

/** Returns the local disks that a replication job would copy. */
function copiedDrives(facts: Facts): [string, string][] {
  return localDrives(facts).filter(([key, volume]) => {
    const { replicate = "1" } = readProperties(String(facts.config[key]), "file");
    return !volume.startsWith("/") && !/^(0|no|off|false)$/.test(replicate);
  });
}

/** The obstacles of a migration that also keep a guest from starting on a node. */
const START_OBSTACLES = new Set(["bridge", "snippet"]);

const startObstacle = ({ check }: Facts, node: string) =>
  check?.not_allowed_nodes?.[node]?.obstacles?.find(({ code }) => START_OBSTACLES.has(code));

const peersOf = ({ guest, cluster }: Facts): Node[] =>
  cluster.nodes.filter(({ name, state }) => name !== guest.node && state === "online");

/** Returns the nodes that can keep a replica. Those that can start the guest come first, the largest first. */
function targetsOf(facts: Facts): string[] {
  const storages = copiedDrives(facts).map(([, volume]) => storageOf(volume));
  const lacksStorage = ({ name }: Node) =>
    facts.check?.not_allowed_nodes?.[name]?.unavailable_storages.some((id) => storages.includes(id));
  const isUnfit = ({ name }: Node) => Number(startObstacle(facts, name) !== undefined);
  // The size of the memory, unlike its use, keeps the order still while the dialog is open.
  const gibOf = ({ resource }: Node) => Math.round((resource?.maxmem ?? 0) / 2 ** 30);
  return peersOf(facts)
    .filter((node) => !lacksStorage(node) && !facts.jobs.some(({ target }) => target === node.name))
    .sort((a, b) => isUnfit(a) - isUnfit(b) || gibOf(b) - gibOf(a))
    .map(({ name }) => name);
}

function replicaSteps(facts: Facts, choices: Choices, targets: string[]): Step[] | Obstacle {
  const { guest, cluster, check, jobs } = facts;
  if (cluster.nodes.length < 2) return { kind: "alone" };
  if (check === null) return { kind: "right", value: "VM.Migrate" };
  const active = jobs.filter(isActive);
  if (active.some((job) => job.last_sync && job.replica_state !== "unusable")) return [];
  const job = active[0] ?? jobs.find(({ remove_job }) => remove_job === undefined);
  if (job) {
    const run = { kind: "replicate", id: job.id, target: job.target } as const;
    return job.disable ? [{ ...run, kind: "enableJob" }, run] : [run];
  }
  const [local, copied] = [localDrives(facts), copiedDrives(facts)];
  if (local.length === 0) return [];
  if (copied.length === 0) return { kind: "excluded", value: local.map(([key]) => key).join(", ") };
  const storages = [...new Set(copied.map(([, volume]) => storageOf(volume)))];
  const target = targets.find((name) => name === choices.target) ?? targets[0];
  if (target === undefined) return { kind: "noTarget", value: storages.join(", ") };
  const id = nextId(guest.vmid, jobs);
  return [
    { kind: "addJob", id, target },
    { kind: "replicate", id, target },
  ];
}

function haSteps(facts: Facts, hasDisksElsewhere: boolean): Step[] | Obstacle {
  const { guest, cluster, check, config, ha, resource } = facts;
  if (cluster.nodes.length < 2) return { kind: "alone" };
  const nodes = nodesToEnable(ha);
  const enable: Step[] = nodes.length > 0 ? [{ kind: "enableHa", nodes }] : [];
  if (resource && !["ignored", "disabled"].includes(resource.state)) return enable;
  if (check === null) return { kind: "right", value: "VM.Migrate" };
  const bound = localMounts(mountGaps(config));
  if (bound.length > 0) return { kind: "bound", value: bound.join(", ") };
  const copied = copiedDrives(facts).map(([key]) => key);
  const excluded = localDrives(facts).flatMap(([key]) => (copied.includes(key) ? [] : [key]));
  if (excluded.length > 0) return { kind: "excluded", value: excluded.join(", ") };
  const findings = peersOf(facts).map(({ name }) => startObstacle(facts, name));
  if (findings[0] && findings.every(Boolean)) return { kind: "unfit", value: findings[0].message };
  if (!hasDisksElsewhere) return { kind: "needsReplica" };
  const drives = localCds(check, config);
  // Protection must not start a guest that is off.
  const state = guest.state === "stopped" ? "stopped" : "started";
  return [
    ...(drives.length > 0 ? [{ kind: "eject", drives } as const] : []),
    ...enable,
    { kind: "manage", state, isListed: resource !== undefined },
  ];
}

function backupSteps(
  { guest, backupJobs, lastBackup, storages }: Facts,
  choices: Choices,
): Step[] | Obstacle {
  const enabled = backupJobs.filter((job) => job.enabled);
  const own = enabled.find((job) => covers(job, guest));
  const isFresh = lastBackup?.last !== undefined && !lastBackup.failed && !lastBackup.overdue;
  if (own) return isFresh || !own.storage ? [] : [{ kind: "backUp", storage: own.storage }];
  const storage = (
    storages.find(({ name }) => name === choices.storage) ??
    storages.find(({ isLocal }) => !isLocal) ??
    storages[0]
  )?.name;
  if (storage === undefined) return { kind: "noStorage" };
  // The guest joins a job that does the same, so that 50 guests don't start 50 backups at once.
  const job = enabled.find(
    (other) =>
      selectionModeOf(other) === "vmid" &&
      other.node === undefined &&
      other["prune-backups"] === undefined &&
      other.storage === storage &&
      other.schedule === BACKUP_SCHEDULE,
  );
  return [
    { kind: "schedule", storage, job },
    { kind: "backUp", storage },
  ];
}

function missingPrivilege(step: Step, { guest, may }: Facts): string | undefined {
  const vm = `/vms/${guest.vmid}`;
  const [paths, privilege] = {
    eject: [[vm], "VM.Config.CDROM"] as const,
    addJob: [[vm], "VM.Replicate"] as const,
    enableJob: [[vm], "VM.Replicate"] as const,
    replicate: [[vm], "VM.Replicate"] as const,
    enableHa: ["nodes" in step ? step.nodes.map((node) => `/nodes/${node}`) : [], "Sys.Modify"] as const,
    manage: [["/"], "Sys.Console"] as const,
    schedule: [["/"], "Sys.Modify"] as const,
    backUp: [[vm], "VM.Backup"] as const,
  }[step.kind];
  return paths.every((path) => may(path, privilege)) ? undefined : privilege;
}
