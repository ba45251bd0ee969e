/** Tables, the search, the actions on many VMs, and pools, in English. */
export const enLists = {
  lists: {
    filter: "Filter",
    matching: (count: number, all: number) => `${count} of ${all}`,
    more: (count: number) => `Show more (${count} left)`,
    select: (name: string) => `Select ${name}`,
    moreSettings: "More settings",
    fromFile: (name: string) => `Load from a file: ${name}`,
    noNode: "You have no access to a node.",
    selectAll: "Select all",
    selected: (count: number) => `${count} selected`,
  },
  search: {
    label: "Search",
    hint: "Search or run an action ( / )",
    results: "Results",
    noMatch: (text: string) => `Nothing matches “${text}”.`,
    asking: (count: number) => `Asking guests for their addresses (${count} left)…`,
    /** The word before a migration's target, as in "migrate web to n2". */
    to: "to",
    /** More words under which the search finds a tab of the datacenter, or the wizard. */
    keywords: {
      summary: "problems overview dashboard health",
      nodes: "hosts servers",
      updates: "upgrade patches apt rolling",
      cluster: "shutdown join quorum votes qdevice witness links corosync",
      storage:
        "datastore nas nfs smb cifs samba zfs btrfs lvm iscsi san ceph cephfs rbd directory restic s3 pbs templates esxi vmware",
      networks: "private sdn vnet zone vxlan nat dhcp dns port forward",
      coverage: "protection gaps deleted restore",
      backups: "jobs schedule retention vzdump offsite s3 sftp",
      replication: "replica drbd mirror",
      ha: "high availability rules groups failover affinity fencing watchdog",
      notifications: "email mail smtp webhook gotify ntfy telegram discord slack alerts matcher",
      firewall: "ports nftables ipset alias",
      metrics: "monitoring prometheus grafana influxdb graphite opentelemetry",
      mappings: "passthrough pci gpu usb virtiofs",
      realms: "ldap active directory openid oidc sso sync login",
      users: "groups password",
      permissions: "roles rights acl",
      options: "datacenter bandwidth proxy webauthn",
      certificates: "tls ssl https acme letsencrypt",
      journal: "syslog journal",
      create: "new",
      account: "2fa mfa tfa totp otp passkey yubikey password",
    },
    /** The same for the tabs of a guest. Only a container's summary is found by its words. */
    guestKeywords: {
      summary: "update upgrade image",
      timeline: "snapshots backups restore rollback go back undo",
      hardware: "memory ram cpu cores disk cd iso network card",
      resources: "memory ram swap cpu cores disk mount",
      options: "name rename boot autostart variables",
    },
    /** The same for the tabs of a node. */
    nodeKeywords: {
      disks: "smart s.m.a.r.t. ssd hdd nvme raid wear wipe",
      network: "vlan bridge bond lacp nic gateway mtu",
      devices: "passthrough gpu iommu hba",
      shell: "terminal ssh",
    },
    /** The same for the storages with some content. */
    contents: {
      iso: { label: "ISO images", keywords: "upload download installer cd dvd" },
      import: { label: "Import a VM", keywords: "esxi vmware ova ovf vmx vmdk" },
    },
    inManual: "Manual",
    /** Pages of the manual, by their file names, for jobs that have no single view. */
    manual: {
      index: { label: "All pages", keywords: "manual help docs documentation" },
      esxi: { label: "Import from VMware", keywords: "esxi vsphere vmx vmdk" },
      move: { label: "Move to Kvorum", keywords: "proxmox pve" },
      passthrough: { label: "Devices and directories", keywords: "passthrough pci gpu usb" },
      shutdown: { label: "Maintenance and shutdown", keywords: "ups nut" },
      troubleshooting: { label: "Troubleshooting", keywords: "error help" },
    },
  },
  bulk: {
    names: {
      start: "Start",
      shutdown: "Shutdown",
      migrate: "Migrate…",
      backup: "Back up…",
      protect: "Protect…",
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
    countGuests: (count: number) => (count === 1 ? "1 container" : `${count} guests`),
    leftOut: "Left out",
    reachesNone: "The type or state of the selected guests, or your privileges, don't allow this.",
    shutdownText:
      "Each guest is asked to shut down. If it doesn't within three minutes, it keeps running, unless it is under HA.",
    migrateText:
      "Running VMs keep running, and local disks are copied. The task's log names each VM that can't move.",
    backupText: "The VMs keep running. Each node starts a task of its own.",
    noStorage: "No storage for backups is available on all nodes of these VMs.",
    newTags: "New tags",
    notATag: (word: string) =>
      `“${word}” is not a tag. Use letters, digits and _ . + -, and spaces between tags.`,
  },
  allReplication: {
    none: "No VM is replicated. A replica holds a VM's disks on another node.",
    silent: (node: string) => `unknown, because ${node} does not answer`,
    choose: "Which VM do you want to replicate?",
    open: "Open its replication",
  },
  pools: {
    pool: "Pool",
    text: "A pool groups guests, so that a permission or a backup job covers all of them. To fill it, select some under “VMs and containers”, and click “Pool”.",
    add: "Add a pool",
    without: "No pool",
    createFirst: "There is no pool yet. Add one under Users and rights → Pools.",
    rights: "The pool's permissions and backup jobs apply to its guests.",
    notEmpty: "Take the guests out of the pool first.",
    removeAsk: (name: string) => `Remove pool ${name}?`,
    removeText: "The permissions on the pool are removed too.",
  },
};
