import { PROBLEM_TEXTS } from "../api/codes.generated";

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
    log: "Open the log",
    showAll: (count: number) => `Show all ${count}`,
    affected: (nodes: string) => `Affected: ${nodes}.`,
    onlyKnown: "No new problems",
    likewise: (subjects: string) => `Likewise: ${subjects}.`,
    entries: (count: number) => `All ${count} entries`,
    noReplica: (guests: string, node: string) => `Without a fresh replica until ${node} is back: ${guests}.`,
    risksData: "Data at risk",
    know: "I know",
    unknow: "Undo",
    known: (count: number) => (count === 1 ? "1 known problem" : `${count} known problems`),
    knownBy: (user: string, time: string) =>
      `Known since ${time}${user && ` (${user})`}. It shows again if it gets worse.`,
    bridge: "Create bridge",
    closeOpenings: {
      name: "Close all",
      title: "Close these settings?",
      text: "The firewall then filters the listed cards and nodes by their rules, listed realms check their server's certificate, and listed jobs write compressed files, which have checksums. What would lock you out of this page or cut a network stays open.",
    },
    bridgeAsk: (node: string) => `Create a bridge on ${node}?`,
    bridgeText:
      "The bridge takes over the addresses of the node's network card. If the node then loses its connections, it restores the old configuration by itself.",
    disable: "Disable storage",
    disableAsk: (storage: string) => `Disable storage ${storage}?`,
    disableText:
      "No node uses the storage any more, and guests with disks there can't start. Its data stays. You can enable it again under Storage.",
    tryAgain: "Try again",
    details: "Details",
    original: "Original message",
    advice: (count: number) => (count === 1 ? "1 notice" : `${count} notices`),
    armHa: "Arm HA",
    failOver: (node: string, loss: string | undefined) =>
      `Restart on ${node}, ${loss ? `lose up to ${loss}` : "lose no saved data"}`,
    failOverAsk: (vmid: number, node: string) => `Restart guest ${vmid} from its replica on ${node}?`,
    failOverWithout: (disks: string) => `Disks without replication stay behind: ${disks}.`,
    failOverText:
      "The guest is switched off at once, and boots from the replica. Old disks with newer data are kept.",
  },
  /**
   * Maps a problem's code to "MESSAGE|REMEDY", with {name} for each of its values.
   * An entry "CODE/CAUSE" takes precedence for a problem with that value `cause`.
   * {guest} is the guest `vmid` with its name. An empty half keeps the server's sentence.
   */
  problemTexts: PROBLEM_TEXTS,
  /** The same for the nested code of a reason. English needs none, because its sentences quote the reason. */
  problemReasons: {} as Readonly<Record<string, string>>,
  outage: {
    title: (nodes: string, count: number) =>
      count === 1 ? `Node ${nodes} is offline.` : `The nodes ${nodes} are offline.`,
    offline: (node: string) => `The guest's node ${node} is offline.`,
    down: (node: string) => `unavailable until ${node} is back`,
    watched: "under HA, which takes over once the node counts as lost",
    waits: (reason: string) => `waits for ${reason}`,
    starting: (node: string) => `starting on ${node}`,
    fromReplica: (node: string) => `Start from the replica on ${node}`,
    failover: "HA is recovering guests.",
    back: (node: string) => `Node ${node} is back and catching up.`,
    guestsOf: (nodes: string) => `Guests of ${nodes}`,
    rescuedFrom: (nodes: string) => `Rescued from ${nodes}`,
    failed: "A rescue has failed.",
    diskFailed: (nodes: string) => `A disk on ${nodes} has failed.`,
    rescued: {
      failed: (count: number): string => (count === 1 ? "could not start." : "all failed to start."),
      runs: (node: string, count: number) => `${count === 1 ? "runs" : "run"} on ${node} again.`,
      moved: (node: string, count: number) => `${count === 1 ? "is" : "are"} on ${node} now.`,
      lost: (time: string, count: number) => `${count === 1 ? "It" : "They"} lost up to ${time}.`,
      lostNothing: "No saved data is lost.",
      replica: (node: string) => `A replica is on ${node}.`,
      filling: (node: string) => `The replica on ${node} is being made.`,
      catchingUp: (node: string, percent: number) => `The replica on ${node} is catching up, ${percent} %.`,
      noReplica: "There is no replica.",
      replicate: (nodes: string, count: number) =>
        count === 1 ? `Replicate to ${nodes}` : `Replicate these ${count} guests to ${nodes}`,
    },
    history: "Failures and failovers",
    older: "Show older entries",
    log: {
      lost: (node: string) => `Node ${node} was lost.`,
      cutOff: (witness: string, node: string) =>
        `Node ${witness} had no quorum, and no contact with ${node}.`,
      ran: (guests: string, count: number) => `${guests} ${count === 1 ? "was" : "were"} running there.`,
      startFailed: (guest: string, node: string) => `A start of ${guest} failed on ${node}.`,
      triesAgain: (guest: string) => `No other node can take ${guest}, so HA tries the same one again.`,
      gaveUp: (guest: string, nodes: string) => `${guest} could not start on ${nodes}. HA has given up.`,
      back: (node: string) => `Node ${node} is back.`,
      rescued: (nodes: string) => `An administrator let the cluster continue without ${nodes} (a rescue).`,
      fenced: (node: string) =>
        `HA made sure that node ${node} runs no guest any more (fencing), so its guests could start elsewhere.`,
      recovered: (guest: string, from: string, to: string) => `HA took ${guest} from ${from} to ${to}.`,
      switched: (guest: string, node: string, isReplica: boolean) =>
        `${guest} was switched by hand to ${isReplica ? "its replica" : "an earlier or kept replica"} on ${node}.`,
      lacks: (lost: string, former: string) => `It lacks up to ${lost} of its writes on ${former}.`,
      replica: (guest: string, node: string, lost: string, former: string) =>
        `${guest} was switched to its replica on ${node}. The last ${lost} before the failure on ${former} are lost.`,
      lossless: (guest: string, node: string, former: string) =>
        `${guest} was switched to its replica on ${node}. No write from before the failure on ${former} is lost.`,
      damaged: (guest: string, node: string) =>
        `${guest} can't start on ${node}, because a disk is missing or damaged.`,
      diskFailed: (guest: string, node: string) => `A disk of ${guest} has failed on ${node}.`,
      lastResort: (guest: string, node: string) =>
        `${guest} goes to ${node} although that node is in maintenance: no other node can run it.`,
    },
  },
};
