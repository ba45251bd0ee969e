import type { Step } from "../protection/plan";

type Labels = Readonly<Partial<Record<string, string>>>;

/** "Protect this VM", the section Protection, the recovery of a VM, and the first steps, in English. */
export const enProtection = {
  marks: { waiting: "to do", running: "running", done: "done", failed: "failed", blocked: "not possible" },
  protect: {
    title: (name: string) => `Protect ${name}`,
    submit: "Protect",
    again: "Try again",
    parts: { replica: "Replica", ha: "High availability", backup: "Backup" },
    texts: {
      replica: "Another node keeps a recent state of the disks.",
      ha: "If the VM's node fails, the VM starts on another node.",
      backup: "Backups bring back earlier states, also after a mistake or an attack.",
    },
    done: {
      replica: "Another node has a replica.",
      ha: "HA manages the VM.",
      backup: "A job backs the VM up.",
    },
    needless: "The VM needs no replica, because it has no local disks.",
    restart: "Restart running containers that need it",
    restartText: (names: string) =>
      `${names}: until the next start, each replication run would compare all volumes.`,
    waived: "Marked as not needed.",
    onboot: (names: string) => `From now on, ${names} will start with the node.`,
    obstacles: {
      template: () => "A template never runs.",
      offline: (node: string) => `${node} does not answer.`,
      "no-snapshots": (storages: string) =>
        `These storages have no snapshots, which a replica needs: ${storages}. Move the disks.`,
      "silent-storage": (storage: string) => `The storage ${storage} does not answer.`,
      "job-storage": (storage: string) =>
        `The backup job writes to ${storage}, which takes no backups on this node.`,
      "job-failed": (job: string) => `The last backup of the job ${job} has failed. Run that job again.`,
      alone: () => "This needs a second node.",
      "needs-replica": () => "HA needs a replica, because the VM has local disks.",
      "no-storage": () => "No storage of the VM's node takes backups.",
      "ruled-out": (nodes: string) => `A strict HA rule keeps the VM off these nodes: ${nodes}.`,
      "no-target": (storages: string) => `No other node is online and has these storages: ${storages}.`,
      excluded: (disks: string) =>
        `Replication leaves out these local disks: ${disks}. Include them, or move them to a shared storage.`,
      bound: (mounts: string) =>
        `These bind mounts keep the container on its node: ${mounts}. Mark them as shared if every node has the same files.`,
      "no-room-for-replica": (node: string) => `The replica does not fit on ${node}.`,
      "no-room-for-backups": () => "Not even two backups fit.",
      unfit: (reason: string) => `No other node could start the VM: ${reason}.`,
    },
    open: (tab: string) => `Open ${tab}`,
    noneLacks: "None of these guests lacks it.",
    gets: (names: string) => `For ${names}.`,
    spread: "spread over the nodes",
    bestHistory: "what suits each guest",
    bestStorage: "the safest for each guest",
    bestRetention: "as many as fit",
    offsite: "Also copy them to the place off site",
    incremental: "Incremental: store only the changes, where possible",
    retention: "Backups to keep",
    retentions: {
      "keep-last=2": "last 2",
      "keep-last=3,keep-weekly=2": "last 3, 2 weekly",
      "keep-last=3,keep-daily=7,keep-weekly=4": "last 3, 7 daily, 4 weekly",
      "keep-last=3,keep-daily=7,keep-weekly=4,keep-monthly=12": "last 3, 7 daily, 4 weekly, 12 monthly",
    } as Record<string, string>,
    space: {
      full: (count: number, size: string) =>
        `With ${count} kept, the backups need about ${size} for today's data.`,
      shared: (size: string) => `The backups need about ${size}, if 1 % of the data changes each day.`,
      needed: (size: string) => `That needs ${size}.`,
      free: (storage: string, size: string) => `The storage ${storage} has room for ${size}.`,
      short: "Keep fewer, or choose another storage.",
    },
    warnings: {
      "no-room-for-history": (node: string) =>
        `The job keeps no earlier replicas, because ${node} has no room for twice the disks' data.`,
      "large-qcow2": (disks: string) =>
        `The job keeps 3 hourly replicas instead of 24. After a move, deleting one from a large qcow2 disk (${disks}) can pause the guest for seconds. A thin pool or ZFS avoids that.`,
      "target-offline": (node: string) =>
        `The present job copies to ${node}, which is offline. That job stays.`,
      "no-majority": (node: string) =>
        `Without ${node}, the other nodes have no quorum, so HA could start nothing. Add a node or a QDevice first.`,
      "same-storage": (storage: string) =>
        `The backups lie beside the disks on ${storage}. One fault can destroy both, and a full storage pauses its guests.`,
      "offsite-barred": (storage: string) =>
        `The backups don't get to the place off site, because you can't write to ${storage} on this node.`,
      "offsite-tar": (storage: string) =>
        `The backups don't get to the place off site, because ${storage} takes only incremental backups of containers.`,
      "same-node": (node: string) => `These backups are lost together with ${node}. A file server is safer.`,
      "shorter-retention": (rules: string) =>
        `The job keeps fewer backups (${rules}). The usual 14 don't fit.`,
      "no-room-for-restore": (node: string) =>
        `The backups are not tested, because a restore would not fit beside the disks on ${node}.`,
      "takes-restore-room": (node: string) =>
        `The largest guest of ${node} loses the room for a restore or its test.`,
      "full-by-kind": (storage: string) =>
        `Each backup is a full archive, because ${storage} is no local directory with a folder “dump”. For incremental backups, add a restic storage.`,
      "full-by-right": (privilege: string) =>
        `Each backup is a full archive, because you lack the privilege ${privilege} for a restic storage.`,
      "full-by-program": (nodes: string) =>
        `Each backup is a full archive, because restic is missing on ${nodes}. Install it first.`,
      "full-by-name": (storage: string) =>
        `Each backup is a full archive, because the storage ${storage} is disabled or lies elsewhere.`,
    },
    /** Returns what the user should know about a step before it runs, or "". */
    note: (step: Step): string => {
      switch (step.kind) {
        case "eject":
          return `The CD will be ejected, because other nodes lack it: ${step.volumes.join(", ")}.`;
        case "enable-job":
          return `The disabled job will be enabled again, and will overwrite its replica on ${step.settings.target}.`;
        case "enable-ha":
          return `HA will be enabled on ${step.nodes.join(", ")}, now and at every boot.`;
        case "manage":
          return step.settings.state === "stopped" ? "The VM stays off until you start it." : "";
        case "add-storage":
          return `The storage ${step.settings.storage} will be added. Its password lies beside the backups, so one node's disk alone restores them.`;
        case "schedule": {
          const { schedule, "restore-test-days": days } = step.settings;
          const places =
            step.holders.length > 0 ? `, and keeps each backup on ${step.holders.join(" and ")}` : "";
          return `A job runs every night at ${schedule}${places}.${days ? ` It tests one every ${days} days.` : ""}`;
        }
        case "back-up":
          return "One backup is made now.";
        case "test":
          return "A test restores it, and starts it without a network.";
        default:
          return "";
      }
    },
    step: (step: Step): string => {
      switch (step.kind) {
        case "eject":
          return "Eject the CD";
        case "add-job":
          return `Add a replication job to ${step.settings.target}`;
        case "enable-job":
          return `Enable the replication job to ${step.settings.target}`;
        case "replicate":
          return `Copy the disks to ${step.settings.target}`;
        case "enable-ha":
          return `Enable HA on ${step.nodes.join(", ")}`;
        case "manage":
          return "Put the VM under HA";
        case "onboot":
          return "Let it start with its node";
        case "restart":
          return "Restart the container";
        case "keep":
          return "Keep the existing backups for good";
        case "add-storage":
          return `Add the storage ${step.settings.storage}`;
        case "schedule":
          return "Schedule a backup for every night";
        case "back-up":
          return step.holders.length > 0
            ? `Back up on ${step.holders.join(" and ")}`
            : `Back up to ${step.settings.storage}`;
        case "test":
          return "Test the backup";
      }
    },
    failed: (reason: string) => `${reason}\nThe earlier steps stay done.`,
    stopped: "You have stopped the task. The earlier steps stay done, and a replication job goes on copying.",
    goesOn: "The task goes on if you close this window.",
    log: "Show the log",
    finished: "All steps are done.",
  },
  deleted: {
    title: "Backups of deleted VMs",
    newest: "Newest backup",
    count: "Backups",
    restore: (vmid: number) => `Restore VM ${vmid}`,
    silent: (storages: string) =>
      `These storages don't answer, so their backups are missing here: ${storages}`,
  },
  recover: {
    found: (node: string, time: string) => `${node} has a replica of this VM, as of ${time}.`,
    noCopy:
      "No node that is online has a replica of this VM. If it has a backup, restore that under Storage.",
    fromCopy: (node: string) => `Start from the replica on ${node}`,
    /** The server's remarks about a copy, by their codes. */
    notes: {
      present: "These are the VM's present disks.",
      outdated: "The replica is from before a failover, a restore or a change of disks.",
      foreign: "The replica belongs to an earlier VM with this ID.",
      orphaned: "The VM no longer exists.",
      undo: "The disks before going back. They stay for a day.",
      extra: "The next run replaces this replica.",
      "in-sync": "The replica is in sync. A clone gets the data of the job's last run.",
      ahead: "The replica was in sync. It is unknown how long after this time.",
      spare: "It has no data of its own, and goes when this node has a new replica.",
      doubted: "Kept, because the present disks are not known to descend from it.",
      differs:
        "Kept, because a verification has found a difference. With a synchronous job, swapping in the guest can cause harmless ones.",
      undone: "The VM used these disks before the cluster went back to an older configuration.",
      neglected: "No job updates or deletes this replica.",
    } as Labels,
  },
  copies: {
    origins: {
      primary: "The VM's present disks",
      job: "Replication job",
      "former-job": "Left by a former job",
      "set-aside": "Kept",
      failover: "Left by a failover",
      left: "Left on this node",
    },
    lacks: (disks: string) => `Lacks ${disks}.`,
    words: { clone: "Clone", delete: "Delete" },
    cloneTitle: (node: string) => `Clone the replica on ${node}`,
    cloneText: (time: string) =>
      `The new VM gets the data as of ${time}, and no network. The original VM and its replicas don't change.`,
    startClone: "Start the new VM",
    deleteTitle: (node: string) => `Delete the replica on ${node}?`,
    deleteText: (time: string) => `This deletes the data as of ${time} for good. The other replicas stay.`,
    unreplicated: "This replica may have data that the guest lacks.",
    last: "This may be all that is left of the VM, because the VM is gone, or its own disks can't be reached.",
    force: "Delete it anyway",
  },
  shutdown: {
    open: "Shut down cluster",
    title: (name: string) => `Shut down the cluster ${name}?`,
    text: "The VMs shut down in reverse start order, and are replicated once more. Then the nodes power off, and this page stops answering.",
    afterwards:
      "You must switch the nodes on yourself. The VMs under HA then start again, and so do those that start at boot.",
    offline: (nodes: string) => `The shutdown does not reach these offline nodes: ${nodes}.`,
  },
  first: {
    title: "First steps",
    hide: "Hide",
    create: "Create a VM",
    wizard: "Choose a system",
    backup: "Back it up",
    protect: "Protect the VM",
    notify: "Get notified",
    node: "Add a second machine",
    texts: {
      create: "Choose a system such as Debian, or install one from an ISO file.",
      backup: "One dialog schedules a backup for every night.",
      notify: "Get problems on your phone, by ntfy, Telegram, Discord, Slack or e-mail.",
      node: "With more nodes, VMs can move, and can survive the failure of their node.",
    },
  },
};
