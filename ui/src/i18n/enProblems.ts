/** The list of problems and the failures of nodes, in English. */
export const enProblems = {
  problems: {
    title: "Problems",
    none: "All is well",
    readOnly: "Read-only: the cluster has no quorum",
    unknown: "It is not known whether all is well",
    count: (count: number) => (count === 1 ? "1 problem needs you" : `${count} problems need you`),
    severities: { error: "Error", warning: "Warning", notice: "Notice" },
    check: "Check again",
    show: "Show",
    showAll: (count: number) => `Show all ${count}`,
    affected: (nodes: string) => `Affected: ${nodes}.`,
    bridge: "Create bridge",
    bridgeAsk: (node: string) => `Create a bridge on ${node}?`,
    bridgeText:
      "The bridge takes over the addresses of the node's network card. If the node then loses its connections, it restores the old configuration by itself.",
    disable: "Disable storage",
    disableAsk: (storage: string) => `Disable storage ${storage}?`,
    disableText:
      "No node uses the storage any more, and guests with disks there can't start. Its data stays. You can enable it again under Storage.",
    haOff: "Enable HA under Protection → HA.",
    disarmed: "HA is disarmed, so no VM is restarted when its node fails.",
    arm: "Arm HA when your work is done.",
    armHa: "Arm HA",
    haError: (name: string) => `HA gave up on ${name} after an error.`,
    haErrorRemedy: "Find the cause in the VM's tasks. Then request “disabled”, and after that “started”.",
    replicate: "Check the VM's replication jobs, or add one.",
    makeRoom: "Free memory on another node, or relax the VM's rules.",
  },
  /**
   * Maps a problem's code to "MESSAGE|REMEDY", with {name} for each of its values.
   * An entry "CODE/CAUSE" takes precedence for a problem with that value `cause`.
   * English has no entries, because the server's sentences are English.
   */
  problemTexts: {} as Readonly<Record<string, string>>,
  outage: {
    title: (nodes: string, count: number) =>
      count === 1 ? `Node ${nodes} is offline.` : `The nodes ${nodes} are offline.`,
    offline: (node: string) => `The guest's node ${node} is offline.`,
    down: (node: string) => `unavailable until ${node} is back`,
    watched: "under HA, which takes over once the node counts as lost",
    waits: (reason: string) => `waits for ${reason}`,
    history: "Failures and failovers",
    older: "Show older entries",
    log: {
      lost: (node: string) => `Node ${node} was lost.`,
      cutOff: (witness: string, node: string) =>
        `Node ${witness} had no quorum, and no contact with ${node}.`,
      ran: (vmids: string, count: number) =>
        `${count === 1 ? `VM ${vmids} was` : `VMs ${vmids} were`} running there.`,
      back: (node: string) => `Node ${node} is back.`,
      fenced: (node: string) => `Node ${node} was fenced, so its VMs could start elsewhere.`,
      recovered: (vmid: string, from: string, to: string) => `HA took VM ${vmid} from ${from} to ${to}.`,
      switched: (vmid: string, node: string, isReplica: boolean) =>
        `VM ${vmid} was switched by hand to ${isReplica ? "its replica" : "a copy of its disks"} on ${node}.`,
      lacks: (lost: string, former: string) => `It lacks up to ${lost} of its writes on ${former}.`,
      replica: (vmid: string, node: string, lost: string, former: string) =>
        `VM ${vmid} started from its replica on ${node}. The last ${lost} before the failure on ${former} are lost.`,
      lossless: (vmid: string, node: string, former: string) =>
        `VM ${vmid} started from its replica on ${node}. No write from before the failure on ${former} is lost.`,
      damaged: (vmid: string, node: string) =>
        `VM ${vmid} can't start on ${node}, because a disk is missing or damaged.`,
      lastResort: (vmid: string, node: string) =>
        `VM ${vmid} goes to ${node} although that node is in maintenance: no other node can run it.`,
    },
  },
};
