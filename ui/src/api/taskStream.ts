/**
 * Follows the log and progress of a task.
 * It uses an event stream while the task runs, and falls back to polling.
 */

import { useEffect, useState } from "react";
import { call } from "./client";
import { isBuffered, SILENCE_TIMEOUT_MS } from "./feed";
import { taskPath } from "./paths";
import type { OnChunk } from "./readStream";
import { BUSY, readLog, readShared } from "./sharedStream";
import { currentFeed, EVENTS_PATH } from "./stream";
import { EMPTY_REPORT, withEvents, withLines, withStatus, type TaskReport } from "./taskNews";

const LINES_PER_REQUEST = 500;
const FIRST_PAUSE_MS = 500;
const LONGEST_PAUSE_MS = 10_000;
/** The polling interval while other task logs occupy all available streams, in ms. */
const BUSY_PAUSE_MS = 2_000;

export interface FollowedTask extends TaskReport {
  /** The error of the last request, if it failed. */
  error: Error | undefined;
}

/**
 * Returns a task's whole log, progress and result, and keeps them up to date.
 * Starts over when `upid` changes.
 */
export function useTaskReport(node: string, upid: string): FollowedTask {
  const [followed, setFollowed] = useState<FollowedTask>({ ...EMPTY_REPORT, error: undefined });
  useEffect(() => {
    const controller = new AbortController();
    void follow(node, upid, controller.signal, (report, error) => {
      if (!controller.signal.aborted) setFollowed({ ...report, error });
    });
    return () => controller.abort();
  }, [node, upid]);
  return followed;
}

type OnUpdate = (report: TaskReport, error?: Error) => void;

/**
 * Calls `onUpdate` until the task ends or `signal` aborts.
 * Lines that the stream missed are fetched separately.
 */
async function follow(node: string, upid: string, signal: AbortSignal, onUpdate: OnUpdate): Promise<void> {
  let report = EMPTY_REPORT;
  let pause = FIRST_PAUSE_MS;
  let canStream = true;
  const update = (next: TaskReport) => {
    if (next === report) return;
    report = next;
    onUpdate(report);
  };
  while (!signal.aborted) {
    let status: number | undefined;
    try {
      update(await poll(node, upid, report));
      pause = FIRST_PAUSE_MS;
    } catch (error) {
      onUpdate(report, error as Error);
      pause = Math.min(pause * 2, LONGEST_PAUSE_MS);
    }
    if (report.exit !== undefined) return;
    if (canStream && pause === FIRST_PAUSE_MS && !isBuffered(currentFeed())) {
      status = await stream(upid, report, signal, (events) => update(withEvents(report, events)));
      canStream = status !== 501 && status !== 404;
    }
    await sleep(status === BUSY ? BUSY_PAUSE_MS : pause, signal);
  }
}

async function poll(node: string, upid: string, previous: TaskReport): Promise<TaskReport> {
  const status = await call("GET", `${taskPath(node, upid)}/status`);
  let report = previous;
  for (;;) {
    const lines = await call("GET", `${taskPath(node, upid)}/log`, {
      start: report.lines.length,
      limit: LINES_PER_REQUEST,
    });
    const oldCount = report.lines.length;
    report = withLines(report, lines);
    if (report.lines.length - oldCount < LINES_PER_REQUEST) return withStatus(report, status);
  }
}

/** Reads the task's stream until it ends, or has been silent for too long. */
async function stream(
  upid: string,
  report: TaskReport,
  signal: AbortSignal,
  onEvents: (events: Parameters<typeof withEvents>[1]) => void,
): Promise<number | undefined> {
  const timeout = new AbortController();
  let timer = setTimeout(() => timeout.abort(), SILENCE_TIMEOUT_MS);
  try {
    const path = `${EVENTS_PATH}?task=${encodeURIComponent(upid)}` as const;
    const combinedSignal = AbortSignal.any([signal, timeout.signal]);
    const onChunk: OnChunk = (events) => {
      clearTimeout(timer);
      timer = setTimeout(() => timeout.abort(), SILENCE_TIMEOUT_MS);
      if (events.some(({ name }) => name === "reset")) timeout.abort();
      else onEvents(events);
    };
    return await readShared(path, String(report.lines.length), combinedSignal, onChunk, readLog);
  } finally {
    clearTimeout(timer);
  }
}

function sleep(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms);
    signal.addEventListener("abort", () => {
      clearTimeout(timer);
      resolve();
    });
  });
}
