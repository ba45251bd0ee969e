/** Turns the common messages of the cluster's log into the page's words. Pure. */

import type { AdminText } from "../i18n/admin";
import type { Dictionary } from "../i18n/en";
import { readUpid, taskTitle } from "../tasks/model";

/** Names a task instead of its UPID, and translates a login. Other messages stay as they are. */
export function readable(message: string, t: Dictionary, { logs }: AdminText): string {
  const user = /^successful auth for user '(.+)'$/.exec(message)?.[1];
  if (user !== undefined) return logs.loggedIn(user);
  const [, step, upid = "", result = ""] = /^(starting|end) task (UPID:\S+) ?(.*)$/s.exec(message) ?? [];
  const task = readUpid(upid);
  if (!task) return message;
  return step === "end" ? logs.ended(taskTitle(task, t), result) : logs.started(taskTitle(task, t));
}
