/**
 * Reads the server's event stream and passes the events on.
 * `feed.ts` decides when to open and close the stream.
 */

import { useSyncExternalStore } from "react";
import { answersWithin } from "./client";
import { INITIAL_FEED, step, type Effect, type Feed, type FeedInput } from "./feed";
import { alive, PROBE_MS, stepPulse, type PulseInput } from "./pulse";
import { readShared } from "./sharedStream";
import { renewSession } from "./session";
import type { ServerEvent } from "./sse";

export const EVENTS_PATH = "/api2/events";
const TICK_MS = 1000;
/** Events that arrive within this time are passed on together. */
const BATCH_MS = 100;

let feed = INITIAL_FEED;
let pulse = alive(0);
let connection: AbortController | undefined;
const listeners = new Set<() => void>();

export interface StreamHandlers {
  /** Called with new events, in order. */
  events: (events: ServerEvent[]) => void;
  /** Called when events may have been missed. */
  refetch: () => void;
  /** Called when the stream works again, so that failed requests can be repeated. */
  retry: () => void;
}

/**
 * Returns the value that `select` derives from the stream's state.
 * The component is rendered again when the value changes.
 */
export function useFeed<T extends string | number | boolean>(select: (feed: Feed) => T): T {
  return useSyncExternalStore(subscribe, () => select(feed));
}

/** Returns whether the node that serves this page has stopped answering. */
export function useSilent(): boolean {
  return useSyncExternalStore(subscribe, () => pulse.silent);
}

/** Returns the stream's current state. */
export function currentFeed(): Feed {
  return feed;
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Reads the stream until the returned function is called. Only one listener may be active at a time. */
export function listen(handlers: StreamHandlers): () => void {
  let batch: ServerEvent[] = [];
  let flushTimer: ReturnType<typeof setTimeout> | undefined;
  const flush = () => {
    flushTimer = undefined;
    const events = batch;
    batch = [];
    handlers.events(events);
  };
  const dispatch = (input: FeedInput) => {
    const [next, effects] = step(feed, input, performance.now());
    setFeed(next);
    effects.forEach(runEffect);
  };
  const feel = (input: PulseInput) => {
    const before = pulse;
    pulse = stepPulse(pulse, input, performance.now());
    if (pulse.probing && !before.probing)
      void answersWithin(PROBE_MS).then((answered) => feel(answered ? "heard" : "unanswered"));
    if (pulse.silent === before.silent) return;
    for (const listener of listeners) listener();
    if (!pulse.silent && feed.phase === "waiting") onOnline(); // Don't wait for the stream's next attempt.
  };
  const runEffect = (effect: Effect) => {
    if (effect === "close") connection?.abort();
    else if (effect === "refetch") handlers.refetch();
    else if (effect === "retry") handlers.retry();
    else if (effect === "renew") void renewSession();
    else read();
  };
  const read = () => {
    const controller = new AbortController();
    connection = controller;
    const dispatchIfCurrent = (input: FeedInput) =>
      connection === controller && !controller.signal.aborted && dispatch(input);
    void readShared(EVENTS_PATH, feed.lastId, controller.signal, (events, id) => {
      dispatchIfCurrent({ kind: "data", id });
      feel("heard");
      for (const event of events) dispatchIfCurrent({ kind: "event", name: event.name });
      batch.push(...events);
      if (events.length > 0) flushTimer ??= setTimeout(flush, BATCH_MS);
    }).then((status) => dispatchIfCurrent({ kind: "ended", status, jitter: Math.random() }));
  };
  const onVisibility = () => dispatch({ kind: document.hidden ? "hidden" : "shown" });
  const onOnline = () => document.hidden || dispatch({ kind: "shown" });
  pulse = alive(performance.now());
  const tickTimer = setInterval(() => {
    dispatch({ kind: "tick" });
    if (!document.hidden) feel("tick");
  }, TICK_MS);
  document.addEventListener("visibilitychange", onVisibility);
  window.addEventListener("online", onOnline);
  if (!document.hidden) dispatch({ kind: "shown" });
  return () => {
    clearInterval(tickTimer);
    clearTimeout(flushTimer);
    document.removeEventListener("visibilitychange", onVisibility);
    window.removeEventListener("online", onOnline);
    connection?.abort();
    setFeed(INITIAL_FEED);
  };
}

function setFeed(next: Feed): void {
  if (next === feed) return;
  feed = next;
  for (const listener of listeners) listener();
}
