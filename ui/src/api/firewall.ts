/** The requests of the firewall's tabs: its files, the rules in force on the nodes, and a change on trial. */

import type { Answer, Merged, Row } from "./answers";
import { ApiError, call, type Parameters } from "./client";
import { setOptions } from "./guest";
import { readConfig, useLive } from "./live";
import { guestPath, nodePath, type GuestPlace } from "./paths";
import { outdate, useQueries, useQuery, type Query } from "./query";
import { NOTHING, on } from "./topics";

export const CLUSTER = { level: "cluster", path: "/cluster/firewall" } as const;
export const hostPlace = (node: string) => ({ level: "host", path: `${nodePath(node)}/firewall` }) as const;
export const guestPlace = (guest: GuestPlace) =>
  ({ level: "guest", path: `${guestPath(guest)}/firewall` }) as const;

type HostPlace = ReturnType<typeof hostPlace>;
type PlaceOfGuest = ReturnType<typeof guestPlace>;
/** One of the firewall's files. */
export type Place = typeof CLUSTER | HostPlace | PlaceOfGuest;
export type Level = Place["level"];
/** A file that has aliases and IP sets. */
export type NamedPlace = Exclude<Place, HostPlace>;
/** A node or a guest, whose packets are filtered. */
export type Target = HostPlace | PlaceOfGuest;

export type Rule = Row<"/cluster/firewall/rules">;
export type Macro = Row<"/cluster/firewall/macros">;
export type Alias = Row<"/cluster/firewall/aliases">;
export type Member = Row<"/cluster/firewall/ipset/{}">;
export type Options = Merged<Answer<`${Place["path"]}/options`>>;
export type NodeStatus = Answer<"/kvorum/nodes/{}/firewall/status">;
export type GuestStatus = Answer<"/kvorum/nodes/{}/qemu/{}/firewall/status">;
export type Hit = Row<"/kvorum/nodes/{}/firewall/hits">;
export type Packet = Row<"/kvorum/nodes/{}/firewall/packets">;
export type Verdict = Answer<"/kvorum/nodes/{}/firewall/explain">;
export type Origin = Verdict["by"];

const TRIAL = "/kvorum/firewall/trial";
/** What the kernels do has no events. */
const KERNEL_POLL_MS = 5000;
const TRIAL_POLL_MS = 2000;
const RETRY_MS = 300;
const FILES = ["firewall", "file"];
const KERNELS = ["firewall", "kernel"];

const RULES = [on.file("firewall/"), on.file("nodes/")] as const;

const segment = encodeURIComponent;
const groupPath = (group: string) => `${CLUSTER.path}/groups/${segment(group)}` as const;
const rulesPath = ({ path }: Place, group?: string) =>
  group === undefined ? (`${path}/rules` as const) : groupPath(group);
const setPath = ({ path }: NamedPlace, name: string) => `${path}/ipset/${segment(name)}` as const;

export const useRules = (place: Place, group?: string) =>
  useLive([...FILES, rulesPath(place, group)], rulesPath(place, group), RULES);
export const optionsQuery = ({ path }: Place) => ({
  queryKey: [...FILES, path, "options"],
  changedBy: [...RULES, on.time] as const,
  queryFn: (): Promise<Options> => call("GET", `${path}/options`),
  refetchInterval: KERNEL_POLL_MS,
});
export const useOptions = (place: Place, enabled = true) => useQuery({ ...optionsQuery(place), enabled });
export const useGroups = () => useLive([...FILES, "groups"], `${CLUSTER.path}/groups`, RULES);
export const useAliases = ({ path }: NamedPlace) =>
  useLive([...FILES, path, "aliases"], `${path}/aliases`, RULES);
export const useSets = ({ path }: NamedPlace) => useLive([...FILES, path, "sets"], `${path}/ipset`, RULES);
export const useMembers = (place: NamedPlace, set: string) =>
  useLive([...FILES, setPath(place, set)], setPath(place, set), RULES);
export const useReferences = ({ path }: NamedPlace) =>
  useLive([...FILES, path, "references"], `${path}/refs`, RULES, { missing: [] });
export const useMacros = () =>
  useQuery({
    queryKey: ["firewall macros"],
    changedBy: NOTHING,
    queryFn: () => call("GET", `${CLUSTER.path}/macros`),
    staleTime: Infinity,
  });

const polled = <Data>(key: unknown[], queryFn: () => Promise<Data>): Query<Data> => ({
  queryKey: [...KERNELS, ...key],
  changedBy: [...RULES, on.time],
  queryFn,
  refetchInterval: KERNEL_POLL_MS,
});

export const useNodeStatuses = (nodes: readonly string[]) =>
  useQueries({
    queries: nodes.map((node) =>
      polled([node, "status"], () => call("GET", `/kvorum${hostPlace(node).path}/status`)),
    ),
  });

export const useGuestStatus = ({ path }: PlaceOfGuest, enabled: boolean) =>
  useQuery({ ...polled([path, "status"], () => call("GET", `/kvorum${path}/status`)), enabled });

/** Returns the counters of all targets, or undefined unless each of them has answered. */
export function useHits(targets: readonly Target[]): Hit[] | undefined {
  const answers = useQueries({
    queries: targets.map(({ path }) => polled([path, "hits"], () => call("GET", `/kvorum${path}/hits`))),
  });
  return answers.length > 0 && answers.every(({ isSuccess }) => isSuccess)
    ? answers.flatMap(({ data }) => data ?? [])
    : undefined;
}

export const usePackets = ({ path }: Target) =>
  useQuery(polled([path, "packets"], () => call("GET", `/kvorum${path}/packets`)));

export interface Question {
  target: Target;
  parameters: Parameters;
}

/** Returns the answer to a question. The answer follows changes of the rules. */
export const useVerdict = (question: Question | undefined) =>
  useQuery({
    ...polled(
      [question, "verdict"],
      async () => question && call("GET", `/kvorum${question.target.path}/explain`, question.parameters),
    ),
    enabled: question !== undefined,
  });

/** Sends a change. `guard` has the parameter that protects from a lock-out. */
export type Send = (guard: Parameters) => Promise<unknown>;

const rulePath = (place: Place, group: string | undefined, { pos }: Rule) =>
  `${rulesPath(place, group)}/${pos}` as const;
const aliasPath = ({ path }: NamedPlace, { name }: Alias) => `${path}/aliases/${segment(name)}` as const;
const memberPath = (place: NamedPlace, set: string, { cidr }: Member) =>
  `${setPath(place, set)}/${segment(cidr)}` as const;

/** The changes of the files. A change of an existing entry fails if its list has changed since it was read. */
export const requests = {
  setOptions:
    ({ path }: Place, values: Parameters): Send =>
    (guard) =>
      call("PUT", `${path}/options`, { ...values, ...guard }),
  addRule:
    (place: Place, group: string | undefined, values: Parameters): Send =>
    (guard) =>
      call("POST", rulesPath(place, group), { ...values, ...guard }),
  changeRule:
    (place: Place, group: string | undefined, rule: Rule, values: Parameters): Send =>
    (guard) =>
      call("PUT", rulePath(place, group, rule), { ...values, digest: rule.digest, ...guard }),
  removeRule:
    (place: Place, group: string | undefined, rule: Rule): Send =>
    (guard) =>
      call("DELETE", rulePath(place, group, rule), { digest: rule.digest, ...guard }),
  saveGroup:
    (values: Parameters): Send =>
    (guard) =>
      call("POST", `${CLUSTER.path}/groups`, { ...values, ...guard }),
  removeGroup:
    (group: string): Send =>
    (guard) =>
      call("DELETE", groupPath(group), guard),
  addAlias:
    ({ path }: NamedPlace, values: Parameters): Send =>
    (guard) =>
      call("POST", `${path}/aliases`, { ...values, ...guard }),
  changeAlias:
    (place: NamedPlace, alias: Alias, values: Parameters): Send =>
    (guard) =>
      call("PUT", aliasPath(place, alias), { ...values, digest: alias.digest, ...guard }),
  removeAlias:
    (place: NamedPlace, alias: Alias): Send =>
    (guard) =>
      call("DELETE", aliasPath(place, alias), { digest: alias.digest, ...guard }),
  saveSet:
    ({ path }: NamedPlace, values: Parameters): Send =>
    (guard) =>
      call("POST", `${path}/ipset`, { ...values, ...guard }),
  removeSet:
    (place: NamedPlace, set: string): Send =>
    (guard) =>
      call("DELETE", setPath(place, set), { force: 1, ...guard }),
  addMember:
    (place: NamedPlace, set: string, values: Parameters): Send =>
    (guard) =>
      call("POST", setPath(place, set), { ...values, ...guard }),
  changeMember:
    (place: NamedPlace, set: string, member: Member, values: Parameters): Send =>
    (guard) =>
      call("PUT", memberPath(place, set, member), { ...values, digest: member.digest, ...guard }),
  removeMember:
    (place: NamedPlace, set: string, member: Member): Send =>
    (guard) =>
      call("DELETE", memberPath(place, set, member), { digest: member.digest, ...guard }),
};

/** Sets `firewall` of a guest's card, and keeps the card's other options. */
export async function switchCard(guest: GuestPlace, card: string, on: boolean): Promise<void> {
  const config = await readConfig(guestPath(guest));
  const others = String(config[card])
    .split(",")
    .filter((part) => !part.startsWith("firewall="));
  const value = [...others, `firewall=${Number(on)}`].join();
  await setOptions(guest, { [card]: value, digest: config.digest });
}

const hasCode = (error: unknown, code: string): error is ApiError =>
  error instanceof ApiError && error.coded?.code === code;
export const isLockout = (error: unknown): error is ApiError => hasCode(error, "firewall-cuts-access");
export const isTrialOver = (error: unknown): boolean => hasCode(error, "firewall-trial-over");

const refresh = (queryKey: readonly string[]) => outdate({ queryKey });

/**
 * Makes a change. With `check`, the server refuses it if it would lock the user out.
 * With `undo`, the change is on trial. A guest's rules need neither.
 */
export async function sendChange(place: Place, send: Send, guard: "check" | "undo"): Promise<void> {
  try {
    await send(place.level === "guest" ? {} : { "kvorum-guard": guard });
    // The next change needs the new digests. During a trial, only an open connection may still work, so
    // one request fetches the countdown before the others compete for it.
    await refresh(guard === "undo" ? ["firewall", "trial"] : FILES);
  } catch (error) {
    void refresh(FILES);
    throw error;
  }
  void refresh(guard === "undo" ? ["firewall"] : KERNELS);
}

/** Returns the change on trial, or null. */
export const useTrial = () =>
  useQuery({
    queryKey: ["firewall", "trial"],
    changedBy: [on.file("firewall/trial.json"), on.time],
    queryFn: () => call("GET", TRIAL),
    refetchInterval: ({ state }) => (state.data ? TRIAL_POLL_MS : KERNEL_POLL_MS),
    gcTime: 0,
  });

/**
 * Confirms the change on trial. `until` is the trial's end in ms.
 *
 * A script can't ask the browser for a new connection. The node closes each old connection over which this
 * request arrives, so after a few tries the browser must open one, which has to pass the new rules.
 */
export async function keepTrial(until: number): Promise<void> {
  for (;;) {
    try {
      await call("POST", TRIAL);
      return void refresh(["firewall"]);
    } catch (error) {
      if (!hasCode(error, "old-connection") || Date.now() > until) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

export async function undoTrial(): Promise<void> {
  await call("DELETE", TRIAL);
  void refresh(["firewall"]);
}
