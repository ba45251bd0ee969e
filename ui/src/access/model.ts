/** Who may manage a user, and how a permission's form maps to an entry of the access control list. Pure. */

import type { Grant, User } from "../api/access";
import type { May } from "../api/rights";
import { itemsOf, type Values } from "../shell/values";

/** The value of a drop-down that lets the user type what it does not list. */
export const OTHER = "?";

export const realmOf = (userid: string): string => userid.slice(userid.lastIndexOf("@") + 1);

export const managesGroup = (may: May, group: string): boolean =>
  may("/access/groups", "User.Modify") || may(`/access/groups/${group}`, "User.Modify");

export const manages = (may: May, { groups }: User): boolean =>
  may("/access/groups", "User.Modify") || itemsOf(groups).some((group) => managesGroup(may, group));

export const hasExpired = (expire: number, nowMs: number): boolean => expire !== 0 && expire * 1000 <= nowMs;

/** Returns who has a permission. A group begins with "@", as in user.cfg. */
export const granteeOf = ({ type, ugid }: Grant): string => (type === "group" ? `@${ugid}` : ugid);

/** Returns the entry that the form describes. */
export function grantOf({ who = "", place = "", roles = "", ...values }: Values): Grant {
  const grantee = who === OTHER ? (values.users ?? "") : who;
  const parts = (place === OTHER ? (values.path ?? "") : place).split("/").filter(Boolean);
  return {
    path: `/${parts.join("/")}`,
    type: grantee.startsWith("@") ? "group" : grantee.includes("!") ? "token" : "user",
    ugid: grantee.replace(/^@/, ""),
    roleid: roles,
    propagate: values.propagate === "0" ? 0 : 1,
  };
}

/** Identifies an entry. A second grant with the same key replaces the first. */
export const keyOf = (entry: Grant): string => `${granteeOf(entry)} ${entry.roleid} ${entry.path}`;
