/** The state, name and progress of tasks. */

import type { LogLine, TaskRow } from "../api/types";
import type { Dictionary } from "../i18n/en";

export type TaskState = "running" | "ok" | "warnings" | "failed" | "unknown";

/** Returns the state of a row in the task list. A task with no end time and no status is running. */
export function taskState(task: Pick<TaskRow, "endtime" | "status">): TaskState {
  if (task.endtime === undefined) return task.status === undefined ? "running" : endState(task.status);
  return endState(task.status);
}

/** Returns the state for an exit status: OK, WARNINGS: n, or an error. */
export function endState(exit: string | undefined): TaskState {
  if (exit === undefined || exit === "") return "unknown";
  if (exit === "running" || exit === "RUNNING") return "running";
  if (exit === "OK") return "ok";
  return exit.startsWith("WARNINGS") ? "warnings" : "failed";
}

/** Returns whether a task has failed, or has ended without a known result. */
export const needsAttention = (task: Pick<TaskRow, "endtime" | "status">): boolean =>
  ["failed", "unknown"].includes(taskState(task));

/** Sorts running tasks first, then the newest. */
export function sortTasks(tasks: TaskRow[]): TaskRow[] {
  const rank = (task: TaskRow) => (taskState(task) === "running" ? 0 : 1);
  return [...tasks].sort(
    (a, b) => rank(a) - rank(b) || b.starttime - a.starttime || a.upid.localeCompare(b.upid),
  );
}

/**
 * Returns a name such as "Migrate VM 100 (web)". The id comes last, unless the text has "{id}".
 * An unknown type is shown as it is. `names` has the guests' names by their ids.
 */
export function taskTitle(
  task: Pick<TaskRow, "type" | "id">,
  t: Dictionary,
  names?: ReadonlyMap<string, string>,
): string {
  const titles = t.tasks.types as Readonly<Record<string, string>>;
  const name = Object.hasOwn(titles, task.type) ? titles[task.type] : task.type;
  const pattern = name?.includes("{id}") ? name : `${name ?? ""} {id}`;
  const guest = names?.get(task.id ?? "");
  return pattern.replace(" {id}", () => (task.id ? ` ${task.id}${guest ? ` (${guest})` : ""}` : ""));
}

/** Parses a UPID, `UPID:node:pid:pstart:starttime:type:id:user:`; undefined if it is invalid. */
export function readUpid(upid: string): TaskRow | undefined {
  const fields = upid.split(":");
  if (fields.length !== 9 || fields[0] !== "UPID") return undefined;
  const [, node = "", , , start = "", type = "", id = "", user = ""] = fields;
  const starttime = Number.parseInt(start, 16);
  if (!node || !type || Number.isNaN(starttime)) return undefined;
  return { upid, node, type, id: unescape(id), user: unescape(user), starttime };
}

function unescape(text: string): string {
  return text.replace(/\\x([0-9a-f]{2})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
}

const PERCENT = /(?<![\w.])(\d{1,3}(?:\.\d+)?) ?%/g;
const TAIL_LINES = 5;

/**
 * Returns a task's progress (0 to 100), from the last percentage near the end of its log; undefined if there
 * is none.
 */
export function progressOf(log: LogLine[]): number | undefined {
  for (const line of log.slice(-TAIL_LINES).reverse()) {
    const last = [...line.t.matchAll(PERCENT)].at(-1)?.[1];
    if (last !== undefined && Number(last) <= 100) return Number(last);
  }
  return undefined;
}

/** Returns the exit status that the last line of a log reports; undefined while the task is running. */
export function outcomeIn(log: LogLine[] | undefined): string | undefined {
  const [, outcome] = /^TASK (OK|WARNINGS: \d+|ERROR: .*)$/.exec(log?.at(-1)?.t ?? "") ?? [];
  return outcome?.replace(/^ERROR: /, "");
}

export type LineTone = "error" | "warning" | "good" | "plain";

/** Returns the colour of a line in a log. */
export function lineTone(text: string): LineTone {
  if (text.startsWith("TASK ERROR") || /^(error|ERROR)\b/.test(text)) return "error";
  if (text.startsWith("TASK WARNINGS") || /^(WARN|warning|WARNING)\b/.test(text)) return "warning";
  return text === "TASK OK" ? "good" : "plain";
}

/** Returns whether a task is a console or shell session. Such tasks have empty logs. */
export function isConsole({ type }: Pick<TaskRow, "type">): boolean {
  return /^(vnc|spice|term)(proxy|shell)$/.test(type);
}

/**
 * Returns the newest `count` tasks without duplicates.
 * If a task appears twice, the row with an end time is kept.
 */
export function newest(tasks: readonly TaskRow[], count: number, onlyFailed: boolean): TaskRow[] {
  const byUpid = new Map<string, TaskRow>();
  for (const task of tasks)
    if (task.endtime !== undefined || byUpid.get(task.upid)?.endtime === undefined)
      byUpid.set(task.upid, task);
  return [...byUpid.values()]
    .filter((task) => !onlyFailed || taskState(task) === "failed")
    .sort((a, b) => b.starttime - a.starttime || a.upid.localeCompare(b.upid))
    .slice(0, count);
}

type Begun = Pick<TaskRow, "upid" | "id" | "starttime">;

/** Returns the last task that has deleted a guest, for each guest's id. */
export function deletions(tasks: readonly TaskRow[]): Map<string | undefined, Begun> {
  const done = tasks.filter(
    (task) => /^(qm|vz)destroy$/.test(task.type) && ["ok", "warnings"].includes(taskState(task)),
  );
  return new Map(done.sort((a, b) => a.starttime - b.starttime).map((task) => [task.id, task]));
}

/** Returns whether a task's guest has been deleted. Another guest may have its id now. */
export function isOfEarlierGuest(task: Begun, deleted: ReturnType<typeof deletions>): boolean {
  const deletion = deleted.get(task.id);
  return deletion !== undefined && (task.upid === deletion.upid || task.starttime < deletion.starttime);
}
