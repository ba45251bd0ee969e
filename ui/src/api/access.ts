/** The requests for users, groups, roles and permissions. */

import type { Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { userPath } from "./paths";
import type { Granted } from "./rights";
import type { Flag } from "./types";

export const ROOT = "root@pam";

export interface Token {
  tokenid: string;
  comment?: string;
  /** In Unix seconds; 0 means never. */
  expire: number;
  privsep: Flag;
}

/** A row of GET /access/users?full=1. */
export interface User {
  userid: string;
  enable: Flag;
  /** In Unix seconds; 0 means never. */
  expire: number;
  firstname?: string;
  lastname?: string;
  email?: string;
  comment?: string;
  /** Separated by commas. */
  groups: string;
  tokens: Token[];
  "totp-locked"?: Flag;
}

export interface Group {
  groupid: string;
  comment?: string;
  /** Separated by commas. */
  users: string;
}

export interface Role {
  roleid: string;
  /** Separated by commas. */
  privs: string;
  /** Whether the role is built in. */
  special?: Flag;
}

/** A row of GET /access/acl. */
export interface Grant {
  path: string;
  type: "user" | "group" | "token";
  ugid: string;
  roleid: string;
  propagate: Flag;
}

export const useUsers = () => useLive<User[]>(["access", "users"], "/access/users?full=1");
export const useGroups = () => useLive<Group[]>(["access", "groups"], "/access/groups");
export const useRoles = () => useLive<Role[]>(["access", "roles"], "/access/roles");
export const useGrants = () => useLive<Grant[]>(["access", "acl"], "/access/acl");

/** Returns the privileges that a user or token has in effect. */
export const useGrantedTo = (id: string) =>
  useLive<Granted>(["access", "granted", id], `/access/permissions?userid=${encodeURIComponent(id)}`);

type Area = "users" | "groups" | "roles";
const pathOf = (area: Area, id: string) => `/access/${area}/${encodeURIComponent(id)}`;

export const addEntry = (area: Area, values: Parameters) => callAndRefresh("POST", `/access/${area}`, values);
export const changeEntry = (area: Area, id: string, values: Parameters) =>
  callAndRefresh("PUT", pathOf(area, id), values);
export const removeEntry = (area: Area, id: string) => callAndRefresh("DELETE", pathOf(area, id));

export const setPassword = (userid: string, values: Parameters) =>
  callAndRefresh("PUT", "/access/password", { userid, ...values });
export const unlockFactor = (userid: string) =>
  callAndRefresh("PUT", `${userPath("users", userid)}/unlock-tfa`);

const tokenPath = (user: string, id: string) => `${userPath("users", user)}/token/${encodeURIComponent(id)}`;

/** Adds an API token. Its secret, `value`, is returned only once. */
export const createToken = (user: string, id: string, values: Parameters) =>
  callAndRefresh<{ "full-tokenid": string; value: string }>("POST", tokenPath(user, id), values);
export const changeToken = (user: string, id: string, values: Parameters) =>
  callAndRefresh("PUT", tokenPath(user, id), values);
export const deleteToken = (user: string, id: string) => callAndRefresh("DELETE", tokenPath(user, id));

const changeAcl = ({ path, type, ugid, roleid, propagate }: Grant, more: Parameters) =>
  callAndRefresh("PUT", "/access/acl", { path, [`${type}s`]: ugid, roles: roleid, propagate, ...more });
export const grant = (entry: Grant) => changeAcl(entry, {});
export const revoke = (entry: Grant) => changeAcl(entry, { delete: 1 });
