/** Follows one task: its log, its progress while it runs, and its result. */

import { useTaskReport } from "../api/taskStream";
import type { TaskRow } from "../api/types";
import { outcomeIn, progressOf } from "./model";

/** `percent` is set only while the task runs, and `result` only after its end. */
export function useTaskProgress(task: TaskRow) {
  const report = useTaskReport(task.node, task.upid);
  const { lines } = report;
  const status = report.exit ?? outcomeIn(lines) ?? (task.endtime === undefined ? undefined : task.status);
  const percent = report.progress === undefined ? progressOf(lines) : Math.round(report.progress * 100);
  const downtime_ms = report.downtimeMs ?? task.downtime_ms;
  return {
    report,
    percent: status === undefined ? percent : undefined,
    result: status === undefined ? undefined : { endtime: task.endtime ?? 0, status, downtime_ms },
  };
}
