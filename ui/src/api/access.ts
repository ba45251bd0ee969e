/** The requests for users, groups, roles and permissions. */

import type { Row } from "./answers";
import { call, type Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { userPath } from "./paths";
import { keepSession, userInCookie } from "./session";
import { on } from "./topics";

export const ROOT = "root@pam";

export type Token = Row<"/access/users/{}/token">;

export type User = Row<"/access/users">;

export type Group = Row<"/access/groups">;

export type Role = Row<"/access/roles">;

export type Grant = Row<"/access/acl">;

export const useUsers = () =>
  useLive(["access", "users"], "/access/users?full=1", [on.file("user.cfg"), on.time]);
export const useGroups = () => useLive(["access", "groups"], "/access/groups", [on.file("user.cfg")]);
export const useRoles = () => useLive(["access", "roles"], "/access/roles", [on.file("user.cfg")]);
export const useGrants = () => useLive(["access", "acl"], "/access/acl", [on.file("user.cfg")]);

/** Returns the privileges that a user or token has in effect. */
export const useGrantedTo = (id: string) =>
  useLive(["access", "granted", id], `/access/permissions?userid=${encodeURIComponent(id)}`, [
    on.file("user.cfg"),
  ]);

type Area = "users" | "groups" | "roles";
const pathOf = (area: Area, id: string) => `/access/${area}/${encodeURIComponent(id)}` as const;

export const addEntry = (area: Area, values: Parameters) => callAndRefresh("POST", `/access/${area}`, values);
export const changeEntry = (area: Area, id: string, values: Parameters) =>
  callAndRefresh("PUT", pathOf(area, id), values);
export const removeEntry = (area: Area, id: string) => callAndRefresh("DELETE", pathOf(area, id));

export const setPassword = (userid: string, values: Parameters) =>
  userid === userInCookie()
    ? keepSession((keep) => call("PUT", "/access/password", { userid, ...values, ...keep }))
    : callAndRefresh("PUT", "/access/password", { userid, ...values });
export const unlockFactor = (userid: string) =>
  callAndRefresh("PUT", `${userPath("users", userid)}/unlock-tfa`);

const tokenPath = (user: string, id: string) =>
  `${userPath("users", user)}/token/${encodeURIComponent(id)}` as const;

/** Adds an API token. Its secret, `value`, is returned only once. */
export const createToken = (user: string, id: string, values: Parameters) =>
  callAndRefresh("POST", tokenPath(user, id), values);
export const changeToken = (user: string, id: string, values: Parameters) =>
  callAndRefresh("PUT", tokenPath(user, id), values);
export const deleteToken = (user: string, id: string) => callAndRefresh("DELETE", tokenPath(user, id));

const changeAcl = ({ path, type, ugid, roleid, propagate }: Grant, more: Parameters) =>
  callAndRefresh("PUT", "/access/acl", {
    path,
    [`${type}s`]: ugid,
    roles: roleid,
    propagate: propagate ? undefined : 0,
    ...more,
  });
export const grant = (entry: Grant) => changeAcl(entry, {});
export const revoke = (entry: Grant) => changeAcl(entry, { delete: 1 });
