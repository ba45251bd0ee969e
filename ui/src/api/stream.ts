/** Reads the server's event stream and passes the events on. `feed.ts` decides when to open and close the stream. */

import { useSyncExternalStore } from "react";
import { NO_FEED, step, type Effect, type Feed, type Happening } from "./feed";
import { readShared } from "./sharedStream";
import { renewSession } from "./session";
import type { ServerEvent } from "./sse";

export const EVENTS = "/api2/events";
const TICK_MS = 1000;
/** Events that arrive within this time are passed on together. */
const GATHER_MS = 100;

let feed: Feed = NO_FEED;
let open: AbortController | undefined;
const listeners = new Set<() => void>();

export interface Hearer {
  /** Called with new events, in order. */
  events: (events: ServerEvent[]) => void;
  /** Called when events may have been missed. */
  refetch: () => void;
  /** Called when the stream works again, so that failed requests can be repeated. */
  retry: () => void;
}

/** Returns the value that `ask` derives from the stream's state. The component is rendered again when the value changes. */
export function useFeed<T extends string | number | boolean>(ask: (feed: Feed) => T): T {
  return useSyncExternalStore(subscribe, () => ask(feed));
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
export function listen(hearer: Hearer): () => void {
  let gathered: ServerEvent[] = [];
  let flushing: ReturnType<typeof setTimeout> | undefined;
  const flush = () => {
    flushing = undefined;
    const events = gathered;
    gathered = [];
    hearer.events(events);
  };
  const happen = (happening: Happening) => {
    const [next, effects] = step(feed, happening, performance.now());
    become(next);
    effects.forEach(carryOut);
  };
  const carryOut = (effect: Effect) => {
    if (effect === "close") open?.abort();
    else if (effect === "refetch") hearer.refetch();
    else if (effect === "retry") hearer.retry();
    else if (effect === "renew") void renewSession();
    else read();
  };
  const read = () => {
    const own = new AbortController();
    open = own;
    const say = (happening: Happening) => open === own && !own.signal.aborted && happen(happening);
    void readShared(EVENTS, feed.lastId, own.signal, (events, id) => {
      say({ kind: "heard", id });
      for (const event of events) say({ kind: "told", name: event.name });
      gathered.push(...events);
      if (events.length > 0) flushing ??= setTimeout(flush, GATHER_MS);
    }).then((status) => say({ kind: "ended", status, luck: Math.random() }));
  };
  const onVisibility = () => happen({ kind: document.hidden ? "hidden" : "shown" });
  const onOnline = () => document.hidden || happen({ kind: "shown" });
  const ticking = setInterval(() => happen({ kind: "tick" }), TICK_MS);
  document.addEventListener("visibilitychange", onVisibility);
  window.addEventListener("online", onOnline);
  if (!document.hidden) happen({ kind: "shown" });
  return () => {
    clearInterval(ticking);
    clearTimeout(flushing);
    document.removeEventListener("visibilitychange", onVisibility);
    window.removeEventListener("online", onOnline);
    open?.abort();
    become(NO_FEED);
  };
}

function become(next: Feed): void {
  if (next === feed) return;
  feed = next;
  for (const listener of listeners) listener();
}
