/** A node's reboot, shutdown and maintenance, and the graphs, in English. */
export const enNode = {
  power: {
    names: {
      maintenance: "Maintenance",
      endMaintenance: "End maintenance",
      reboot: "Reboot",
      shutdown: "Shutdown",
    },
    titles: {
      maintenance: (node: string) => `Begin the maintenance of ${node}?`,
      endMaintenance: (node: string) => `End the maintenance of ${node}?`,
      reboot: (node: string) => `Reboot node ${node}?`,
      shutdown: (node: string) => `Shut down node ${node}?`,
    },
    texts: {
      maintenance:
        "HA moves its running VMs to other nodes, and keeps them there until you end the maintenance.",
      endMaintenance: "HA moves the VMs back that it has moved away.",
      reboot: "After the reboot, the node starts the guests that are set to start with it.",
      shutdown: "This page can't switch the node on again.",
    },
    begin: "Begin maintenance",
    local: "This node serves the page, so the page loses its connection.",
    quorumStays: "The other nodes keep quorum.",
    quorumEnds: (node: string) => `Without ${node}, the cluster loses quorum, and nothing can be changed.`,
    othersRun: "The guests on the other nodes keep running.",
    shutDown: "Guests that shut down",
    moves: "Guests that move",
    stays: "Guests that stay",
    staysText:
      "HA does not manage the guests that stay. To move VMs, select them in the node's table, and click “Migrate”.",
  },
  graphs: {
    lastDay: "Last day",
    cpuDay: "CPU, last day",
    dayPeak: (share: string) => `Last day: at most ${share}`,
    shared: "shared",
    title: "Usage",
    period: "Period",
    periods: { hour: "Hour", day: "Day", week: "Week", month: "Month", year: "Year" },
    empty: "Nothing was measured in this period. The node records one value each minute.",
    titles: {
      cpu: "CPU",
      memory: "Memory",
      network: "Network",
      disks: "Disks",
      root: "Root disk",
      space: "Space",
    },
    lines: {
      cpu: "busy",
      iowait: "I/O wait",
      mem: "used",
      memused: "used",
      rootused: "used",
      used: "used",
      netin: "in",
      netout: "out",
      diskread: "read",
      diskwrite: "written",
    },
  },
};
