/** Follows the log and progress of a task. It uses an event stream while the task runs, and falls back to polling. */

import { useEffect, useState } from "react";
import { call } from "./client";
import { isHeld, SILENT_MS } from "./feed";
import { taskPath } from "./paths";
import type { OnPiece } from "./readStream";
import { BUSY, readLog, readShared } from "./sharedStream";
import { currentFeed, EVENTS } from "./stream";
import { NO_NEWS, withEvents, withLines, withStatus, type TaskNews } from "./taskNews";
import type { LogLine, TaskStatus } from "./types";

const LINES_A_CALL = 500;
const FIRST_PAUSE_MS = 500;
const LONGEST_PAUSE_MS = 10_000;
/** The polling interval while other task logs occupy all available streams, in ms. */
const BUSY_PAUSE_MS = 2_000;

export interface Followed extends TaskNews {
  /** The error of the last request, if it failed. */
  error: Error | undefined;
}

/** Returns a task's whole log, progress and result, and keeps them up to date. Starts over when `upid` changes. */
export function useTaskNews(node: string, upid: string): Followed {
  const [followed, setFollowed] = useState<Followed>({ ...NO_NEWS, error: undefined });
  useEffect(() => {
    const ending = new AbortController();
    void follow(node, upid, ending.signal, (news, error) => {
      if (!ending.signal.aborted) setFollowed({ ...news, error });
    });
    return () => ending.abort();
  }, [node, upid]);
  return followed;
}

type Tell = (news: TaskNews, error?: Error) => void;

/** Calls `tell` with each update until the task ends or `signal` aborts. Lines that the stream missed are fetched separately. */
async function follow(node: string, upid: string, signal: AbortSignal, tell: Tell): Promise<void> {
  let news = NO_NEWS;
  let pause = FIRST_PAUSE_MS;
  let streams = true;
  const become = (next: TaskNews) => {
    if (next === news) return;
    news = next;
    tell(news);
  };
  while (!signal.aborted) {
    let status: number | undefined;
    try {
      become(await ask(node, upid, news));
      pause = FIRST_PAUSE_MS;
    } catch (error) {
      tell(news, error as Error);
      pause = Math.min(pause * 2, LONGEST_PAUSE_MS);
    }
    if (news.exit !== undefined) return;
    if (streams && pause === FIRST_PAUSE_MS && !isHeld(currentFeed())) {
      status = await stream(upid, news, signal, (events) => become(withEvents(news, events)));
      streams = status !== 501 && status !== 404;
    }
    await sleep(status === BUSY ? BUSY_PAUSE_MS : pause, signal);
  }
}

async function ask(node: string, upid: string, known: TaskNews): Promise<TaskNews> {
  const status = await call<TaskStatus>("GET", `${taskPath(node, upid)}/status`);
  let news = known;
  for (;;) {
    const more = await call<LogLine[]>("GET", `${taskPath(node, upid)}/log`, {
      start: news.lines.length,
      limit: LINES_A_CALL,
    });
    const before = news.lines.length;
    news = withLines(news, more);
    if (news.lines.length - before < LINES_A_CALL) return withStatus(news, status);
  }
}

/** Reads the task's stream until it ends, or has been silent for too long. */
async function stream(
  upid: string,
  from: TaskNews,
  signal: AbortSignal,
  hear: (events: Parameters<typeof withEvents>[1]) => void,
): Promise<number | undefined> {
  const dead = new AbortController();
  let timer = setTimeout(() => dead.abort(), SILENT_MS);
  try {
    const path = `${EVENTS}?task=${encodeURIComponent(upid)}`;
    const ending = AbortSignal.any([signal, dead.signal]);
    const onPiece: OnPiece = (events) => {
      clearTimeout(timer);
      timer = setTimeout(() => dead.abort(), SILENT_MS);
      if (events.some(({ name }) => name === "reset")) dead.abort();
      else hear(events);
    };
    return await readShared(path, String(from.lines.length), ending, onPiece, readLog);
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
