/** Turns the common messages of the cluster's log into the page's words. Pure. */

import type { LogEntry } from "../api/ha";
import { stepText } from "../ha/model";
import type { AdminText } from "../i18n/admin";
import type { Dictionary } from "../i18n/en";
import { readUpid, taskTitle } from "../tasks/model";

/** Names a task instead of its UPID, and translates logins and HA's steps. Other messages stay as they are. */
export function readable(
  { msg, cause }: Pick<LogEntry, "msg" | "cause">,
  t: Dictionary,
  { logs }: AdminText,
): string {
  if (cause === undefined) return msg;
  const { user = "", upid = "", status = "" } = cause.values;
  if (cause.code === "logged-in") return logs.loggedIn(String(user));
  const task = readUpid(String(upid));
  if (task && cause.code === "task-started") return logs.started(taskTitle(task, t));
  if (task && cause.code === "task-ended") return logs.ended(taskTitle(task, t), String(status));
  return stepText(cause, msg, t) ?? msg;
}
