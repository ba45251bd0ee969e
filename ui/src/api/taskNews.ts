/** Collects a task's log, progress and result from its event stream or from polled answers. Pure. */

import type { Cause } from "./client";
import type { Events } from "./answers";
import type { ServerEvent } from "./sse";
import type { LogLine, TaskStatus } from "./types";

export interface TaskReport {
  lines: LogLine[];
  /**
   * The progress from 0 to 1. This and `doing`, the current step, are only set while the task reports them.
   */
  progress: number | undefined;
  doing: string | undefined;
  /** The exit status; undefined while the task is running. */
  exit: string | undefined;
  /** The code of a failed task's error. */
  cause?: Cause | undefined;
  /** How long a migrated guest did not run. The event `end` lacks it, and the task's status has it. */
  downtimeMs?: number | undefined;
}

export const EMPTY_REPORT: TaskReport = { lines: [], progress: undefined, doing: undefined, exit: undefined };

/** Returns `report` with the log lines appended. Lines that it already contains are skipped. */
export function withLines(report: TaskReport, lines: LogLine[]): TaskReport {
  const newLines = lines.filter((line) => line.n > report.lines.length);
  return newLines.length === 0 ? report : { ...report, lines: [...report.lines, ...newLines] };
}

/** Returns `report` updated from the task's status. */
export function withStatus(report: TaskReport, status: TaskStatus): TaskReport {
  if (status.status === "stopped") return { ...withExit(report, status), downtimeMs: status.downtime_ms };
  return { ...report, progress: status.progress ?? report.progress, doing: status.doing ?? report.doing };
}

/** Returns `report` updated from the events `log`, `progress` and `end` of the task's stream. */
export function withEvents(report: TaskReport, events: readonly ServerEvent[]): TaskReport {
  const lines: LogLine[] = [];
  let updated = report;
  for (const event of events) {
    const data = parseObject(event.data);
    if (event.name === "log") lines.push(data as Events["log"]);
    else if (event.name === "progress") updated = { ...updated, ...(data as Events["progress"]) };
    else if (event.name === "end") updated = withExit(updated, data);
  }
  return withLines(updated, lines);
}

function withExit(report: TaskReport, end: { exitstatus?: string; cause?: Cause }): TaskReport {
  return { ...report, progress: undefined, doing: undefined, exit: end.exitstatus ?? "", cause: end.cause };
}

function parseObject(data: string): Record<string, unknown> {
  try {
    const value: unknown = JSON.parse(data);
    return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};
  } catch {
    return {};
  }
}
