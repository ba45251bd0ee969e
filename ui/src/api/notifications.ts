/** The requests for notifications: their targets and matchers. */

import type { Answer, Merged, Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, refreshAll, useLive } from "./live";
import { NOTHING, on } from "./topics";

const PATH = "/cluster/notifications";
const NO_DELIVERIES: DeliveryRow[] = [];

export type TargetType = TargetRow["type"];

export type TargetRow = Row<"/cluster/notifications/targets">;

/** The settings of one target. They depend on its type. */
export type TargetSettings = Merged<Answer<`/cluster/notifications/endpoints/${TargetType}/{}`>>;

export type MatcherRow = Row<"/cluster/notifications/matchers">;

export const useTargets = () =>
  useLive(["notifications", "targets"], `${PATH}/targets`, [on.file("notifications.cfg")]);
export const useMatchers = () =>
  useLive(["notifications", "matchers"], `${PATH}/matchers`, [on.file("notifications.cfg")]);

export type Preset = Row<"/kvorum/cluster/notifications/presets">;
const NO_PRESETS: Preset[] = [];

/** Returns the services for which the server sets a target up from a few values. */
export const usePresets = () =>
  useLive(["notifications", "presets"], `/kvorum${PATH}/presets`, NOTHING, { missing: NO_PRESETS });
export const savePreset = (settings: Parameters) =>
  callAndRefresh("POST", `/kvorum${PATH}/targets`, settings);
export const sendProblemsTo = (name: string) =>
  callAndRefresh("POST", `/kvorum${PATH}/targets/${encodeURIComponent(name)}/problems`);

export type DeliveryRow = Row<"/kvorum/cluster/notifications/status">;

/** Returns each target's queue, last success and last error on each node. */
export const useDeliveries = () =>
  useLive(["notifications", "status"], `/kvorum${PATH}/status`, [on.file("notifications.cfg"), on.time], {
    missing: NO_DELIVERIES,
  });

const HEARTBEAT = `/kvorum${PATH}/heartbeat` as const;

export const useHeartbeat = () =>
  useLive(["notifications", "heartbeat"], HEARTBEAT, [on.time], { missing: null });
export const setHeartbeat = (url: string) => callAndRefresh("POST", HEARTBEAT, { url });
export const removeHeartbeat = () => callAndRefresh("DELETE", HEARTBEAT);

/** Returns whether the node that serves this page has a sendmail program. */
export const useSendmail = () =>
  useLive(["notifications", "sendmail"], `/kvorum${PATH}/sendmail`, [on.taskEnd], { missing: 1 });

export const targetPath = (type: TargetType, name: string) =>
  `${endpoint(type)}/${encodeURIComponent(name)}` as const;
export const matcherPath = (name: string) => `${PATH}/matchers/${encodeURIComponent(name)}` as const;

export const readTarget = ({ type, name }: TargetRow): Promise<TargetSettings> =>
  call("GET", targetPath(type, name));
export const readMatcher = (name: string): Promise<MatcherRow> => call("GET", matcherPath(name));
export const addTarget = (type: TargetType, settings: Parameters) =>
  callAndRefresh("POST", endpoint(type), settings);
export const changeTarget = (type: TargetType, name: string, settings: Parameters) =>
  callAndRefresh("PUT", targetPath(type, name), settings);
export const removeTarget = (type: TargetType, name: string) =>
  callAndRefresh("DELETE", targetPath(type, name));
export const testTarget = (name: string) =>
  call("POST", `${PATH}/targets/${encodeURIComponent(name)}/test`).finally(() => void refreshAll());

export const addMatcher = (settings: Parameters) => callAndRefresh("POST", `${PATH}/matchers`, settings);
export const changeMatcher = (name: string, settings: Parameters) =>
  callAndRefresh("PUT", matcherPath(name), settings);
export const removeMatcher = (name: string) => callAndRefresh("DELETE", matcherPath(name));

const endpoint = (type: TargetType) => `${PATH}/endpoints/${type}` as const;
