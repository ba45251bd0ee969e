/** The requests for the cluster itself: create, join, votes, QDevice, leave. */

import { withoutDefaults } from "../shell/values";
import { call, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { nodePath } from "./paths";
import { useQuery, type Live } from "./query";
import { on, ONE_LOOK, QUORUM } from "./topics";
import type { DeviceStatus, NewJoinToken, VotesForecast } from "./types";

const TOKENS_PATH = "/kvorum/cluster/tokens";
const DEVICE_PATH = "/kvorum/cluster/qdevice";

export const useNetwork = (node: string) =>
  useLive(["network", node], `${nodePath(node)}/network`, [on.taskEnd]);
export const useJoinAnswer = () => useLive(["join"], "/cluster/config/join", [...QUORUM, on.file("nodes/")]);
export const useJoinTokens = () => useLive(["tokens"], TOKENS_PATH, [on.members, on.time]);
/**
 * Returns the QDevice's status.
 * It is also polled, because no event reports that its daemon has started.
 */
export const useDevice = () =>
  useLive(["device"], "/cluster/config/qdevice", [...QUORUM, on.time], { missing: NO_DEVICE });
export const usePageCertificate = (node: string) =>
  useLive(["certificate", node], certificatePath(node), [on.file(`nodes/${node}/`)], { missing: null });

/**
 * Returns what the quorum would be if `node` had this number of votes.
 * Sends no request while `votes` is undefined.
 */
export function useForecast(node: string, votes: number | undefined): Live<VotesForecast> {
  return useQuery({
    queryKey: ["forecast", node, votes],
    changedBy: QUORUM,
    queryFn: () => call("GET", "/kvorum/cluster/votes", { node, votes }),
    enabled: votes !== undefined,
  });
}

/** Creates a cluster on this node. Like all long operations here, it returns the UPID of its task. */
export const createCluster = (clustername: string, links: Parameters): Promise<string> =>
  callAndRefresh("POST", "/cluster/config", { clustername, ...links });

export interface JoinOptions {
  hostname: string;
  fingerprint: string;
  password: string | undefined;
  token: string | undefined;
  keepGuests: boolean;
  renumber: boolean;
  links: Parameters;
}

export const joinCluster = ({ keepGuests, renumber, links, ...target }: JoinOptions): Promise<string> =>
  callAndRefresh("POST", "/cluster/config/join", {
    ...target,
    ...links,
    "keep-guests": keepGuests ? 1 : undefined,
    renumber: keepGuests && renumber ? 1 : undefined,
  });

/** Returns the fingerprint of a host's certificate, for the user to compare. */
export const fetchFingerprint = (hostname: string): Promise<string> =>
  call("GET", "/kvorum/cluster/fingerprint", { hostname });

export const makeToken = (minutes: number): Promise<NewJoinToken> =>
  callAndRefresh("POST", TOKENS_PATH, withoutDefaults({ minutes }, { minutes: 10 }));
export const revokeToken = (id: string) =>
  callAndRefresh("DELETE", `${TOKENS_PATH}/${encodeURIComponent(id)}`);

export const setVotes = (node: string, votes: number): Promise<string> =>
  callAndRefresh("POST", "/kvorum/cluster/votes", { node, votes });

/** Returns what this node would go on with. It is read anew for each dialog, because it names what is lost. */
export const useAdoptionPlan = () =>
  useQuery({
    queryKey: ["adoption-plan"],
    changedBy: ONE_LOOK,
    queryFn: () => call("GET", "/kvorum/cluster/adoption-plan"),
    gcTime: 0,
  });
export const adopt = (startsGuests: boolean): Promise<string> =>
  callAndRefresh("POST", "/kvorum/cluster/adopt", { yes: 1, "start-guests": startsGuests ? 1 : 0 });

export const removeNode = (node: string, force: boolean) =>
  callAndRefresh("DELETE", `/cluster/config/nodes/${encodeURIComponent(node)}`, {
    force: force ? 1 : undefined,
  });
export const leaveCluster = (): Promise<string> => callAndRefresh("POST", "/kvorum/cluster/leave");

/** Makes a node serve its page with the cluster's certificate. */
export const adoptClusterCertificate = (node: string) => callAndRefresh("DELETE", certificatePath(node));

/** Returns the fingerprint of a machine's SSH host key, for the user to compare. */
export const fetchHostKey = (address: string): Promise<string> =>
  call("GET", `${DEVICE_PATH}/hostkey`, { address });

export interface DeviceSetup {
  address: string;
  password?: string;
  hostkey?: string;
  install?: boolean;
  /** The algorithm of QNetd. By default, it is chosen by the number of nodes. */
  algorithm?: string;
  /**
   * A test command for the nodes.
   * If the cluster splits, the QDevice prefers the side on which the command succeeds.
   */
  heuristics?: string;
  /**
   * For a setup without SSH.
   * `manual` prints the commands to run on the QNetd host, and `answer` is the last one's output.
   */
  manual?: boolean;
  answer?: string;
}

export const setUpDevice = ({
  install,
  manual,
  algorithm,
  heuristics,
  ...access
}: DeviceSetup): Promise<string> =>
  callAndRefresh("POST", DEVICE_PATH, {
    ...access,
    install: install ? 1 : undefined,
    manual: manual ? 1 : undefined,
    algorithm: algorithm || undefined,
    heuristics: heuristics || undefined,
  });
export const removeDevice = (): Promise<string> => callAndRefresh("DELETE", DEVICE_PATH);

const certificatePath = (node: string) =>
  `/kvorum/cluster/nodes/${encodeURIComponent(node)}/page-certificate` as const;

const NO_DEVICE: DeviceStatus = {};
