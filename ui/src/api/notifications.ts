/** The requests for notifications: their targets and matchers. */

import { call, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import type { Flag } from "./types";

const PATH = "/cluster/notifications";

export type TargetType = "sendmail" | "smtp" | "gotify" | "webhook";

/** A row of GET /cluster/notifications/targets. */
export interface TargetRow {
  name: string;
  type: TargetType;
  origin: "user-created" | "builtin" | "modified-builtin";
  comment?: string;
  disable?: Flag | boolean;
}

/** The settings of one target. They depend on its type. */
export interface TargetSettings {
  name: string;
  comment?: string;
  digest?: string;
  mailto?: readonly string[];
  "mailto-user"?: readonly string[];
  "from-address"?: string;
  server?: string;
  port?: number;
  mode?: string;
  username?: string;
  method?: string;
  url?: string;
  /** name=NAME,value=BASE64 */
  header?: readonly string[];
  /** In base64. */
  body?: string;
  /** name=NAME. The API never returns the values. */
  secret?: readonly string[];
}

/** A row of GET /cluster/notifications/matchers. */
export interface MatcherRow {
  name: string;
  /** Only in the answer for a single matcher. */
  digest?: string;
  origin: TargetRow["origin"];
  comment?: string;
  disable?: Flag | boolean;
  mode?: "all" | "any";
  "invert-match"?: Flag | boolean;
  "match-severity"?: readonly string[];
  "match-field"?: readonly string[];
  "match-calendar"?: readonly string[];
  target?: readonly string[];
}

export const useTargets = () => useLive<TargetRow[]>(["notifications", "targets"], `${PATH}/targets`);
export const useMatchers = () => useLive<MatcherRow[]>(["notifications", "matchers"], `${PATH}/matchers`);

/** Returns whether the node that serves this page has a sendmail program. */
export const useSendmail = () =>
  useLive<Flag | boolean>(["notifications", "sendmail"], `/kvorum${PATH}/sendmail`, { missing: true });

export const targetPath = (type: TargetType, name: string): string =>
  `${endpoint(type)}/${encodeURIComponent(name)}`;
export const matcherPath = (name: string): string => `${PATH}/matchers/${encodeURIComponent(name)}`;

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
  callAndRefresh("POST", `${PATH}/targets/${encodeURIComponent(name)}/test`);

export const addMatcher = (settings: Parameters) => callAndRefresh("POST", `${PATH}/matchers`, settings);
export const changeMatcher = (name: string, settings: Parameters) =>
  callAndRefresh("PUT", matcherPath(name), settings);
export const removeMatcher = (name: string) => callAndRefresh("DELETE", matcherPath(name));

const endpoint = (type: TargetType): string => `${PATH}/endpoints/${type}`;
