/** Tables, the search, the actions on many VMs, and pools, in English. */
export const enLists = {
  lists: {
    filter: "Filter",
    matching: (count: number, all: number) => `${count} of ${all}`,
    more: (count: number) => `Show more (${count} left)`,
    select: (name: string) => `Select ${name}`,
    selectAll: "Select all",
    selected: (count: number) => `${count} selected`,
  },
  search: {
    label: "Search",
    hint: "Search or run an action ( / )",
    results: "Results",
    noMatch: (text: string) => `Nothing matches “${text}”.`,
    asking: (count: number) => `Asking VMs for their addresses (${count} left)…`,
    /** More words under which the search finds a tab of the datacenter, or the wizard. */
    keywords: {
      summary: "problems overview",
      cluster: "join quorum votes qdevice links corosync",
      storage: "nfs smb cifs directory restic",
      backups: "jobs schedule retention",
      ha: "high availability rules groups failover",
      notifications: "email smtp webhook gotify alerts",
      realms: "ldap active directory sync",
      create: "new",
    },
  },
  bulk: {
    names: {
      start: "Start",
      shutdown: "Shutdown",
      migrate: "Migrate…",
      backup: "Back up…",
      tags: "Tags…",
      pool: "Pool…",
    },
    titles: {
      start: (vms: string) => `Start ${vms}?`,
      shutdown: (vms: string) => `Shut down ${vms}?`,
      migrate: (vms: string) => `Migrate ${vms}`,
      backup: (vms: string) => `Back up ${vms}`,
      tags: (vms: string) => `Tags of ${vms}`,
      pool: (vms: string) => `Pool of ${vms}`,
    },
    choose: { tags: "Choose tags", pool: "Choose a pool" },
    count: (count: number) => (count === 1 ? "1 VM" : `${count} VMs`),
    leftOut: "Left out",
    reachesNone: "The state of the selected VMs, or your privileges, don't allow this.",
    shutdownText:
      "Each VM is asked to shut down. If it doesn't within three minutes, it keeps running, unless it is under HA.",
    migrateText:
      "Running VMs keep running, and local disks are copied. The task's log names each VM that can't move.",
    backupText: "The VMs keep running. Each node starts a task of its own.",
    noStorage: "No storage for backups is available on all nodes of these VMs.",
    newTags: "New tags",
    notATag: (word: string) =>
      `“${word}” is not a tag. Use letters, digits and _ . + -, and spaces between tags.`,
  },
  allReplication: {
    none: "No VM is replicated. A replica is a copy of a VM's disks on another node.",
    silent: (node: string) => `unknown, because ${node} does not answer`,
    choose: "Which VM do you want to replicate?",
    open: "Open its replication",
  },
  pools: {
    pool: "Pool",
    text: "A pool groups VMs, so that a permission or a backup job covers all of them. To fill it, select VMs under Virtual machines, and click “Pool”.",
    add: "Add a pool",
    without: "No pool",
    createFirst: "There is no pool yet. Add one under Settings → Pools.",
    rights: "The pool's permissions and backup jobs apply to its VMs.",
    notEmpty: "Take the VMs out of the pool first.",
    removeAsk: (name: string) => `Remove pool ${name}?`,
    removeText: "The permissions on the pool are removed too.",
  },
};
