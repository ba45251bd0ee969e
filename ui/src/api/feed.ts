/**
 * Decides when the page opens and closes its event stream, and when it polls instead. It is a pure state machine:
 * `step` takes what happened, and returns the next state and what to do.
 *
 *     paused ──shown──► opening ──heard──► live
 *        ▲                 ▲  └─ended─► waiting ──► opening
 *        └── hidden ───────┴──────────────┘
 *
 * - A hidden tab closes its stream after a while, because all tabs share the browser's six connections to a host.
 *   When the tab is shown again, it resumes after the last event id. If the server can't resume there, it sends `reset`.
 * - The server sends a heartbeat every 15 s. A stream that is silent for `SILENT_MS` counts as dead, even if its socket
 *   is still open.
 * - If a stream opens but stays silent, a proxy is probably buffering it (`isHeld`). The page then polls slowly, and
 *   tries the stream again from time to time.
 */

/** How long to wait for the first event, which the server sends at once. */
export const HELLO_MS = 6_000;
/** How long a stream may be silent before it counts as dead. The server sends a heartbeat every 15 s. */
export const SILENT_MS = 40_000;
export const HIDDEN_MS = 20_000;
export const HELD_AGAIN_MS = 30_000;
export const ABSENT_AGAIN_MS = 300_000;
export const LONGEST_PAUSE_MS = 10_000;
const FIRST_PAUSE_MS = 250;
/** After this many silent streams in a row, the page assumes that a proxy is buffering them. */
const HELD_AFTER = 2;
const POLL_MS = 2_000;
const HELD_POLL_MS = 5_000;

export interface Feed {
  phase: "paused" | "opening" | "live" | "waiting";
  /** When the phase began, in ms. In the phase `live`, it is the time when data last arrived. */
  since: number;
  /** How long the phase `waiting` lasts, in ms. */
  pause: number;
  lastId: string;
  /** The number of failed attempts since data last arrived. */
  failures: number;
  /** The number of streams in a row that opened but sent nothing. */
  mute: number;
  /** When the page was hidden, in ms; undefined while it is visible. */
  hiddenAt: number | undefined;
}

export type Happening =
  | { kind: "shown" }
  | { kind: "hidden" }
  /** Data has arrived. `id` is the last event id that the stream has sent so far. */
  | { kind: "heard"; id: string }
  /** An event has arrived. Only `hello`, `reset` and `expired` matter here, because they concern the stream itself. */
  | { kind: "told"; name: string }
  /**
   * The stream has ended. If it could not be opened, `status` is the HTTP status, or 0 if there was no answer. `luck` is a random
   * number from 0 to 1 that varies the pause, so that many pages don't all reconnect at once.
   */
  | { kind: "ended"; status?: number; luck?: number }
  | { kind: "tick" };

/** An action for the caller of `step`. `retry` repeats the requests that failed while there was no stream. */
export type Effect = "open" | "close" | "refetch" | "retry" | "renew";

export const NO_FEED: Feed = {
  phase: "paused",
  since: 0,
  pause: 0,
  lastId: "",
  failures: 0,
  mute: 0,
  hiddenAt: undefined,
};

type Step = [Feed, Effect[]];

/** Returns the next state of the feed, and what to do now. `now` is the time of a monotonic clock, in ms. */
export function step(feed: Feed, happening: Happening, now: number): Step {
  switch (happening.kind) {
    case "shown":
      return shown({ ...feed, hiddenAt: undefined }, now);
    case "hidden":
      return [{ ...feed, hiddenAt: now }, []];
    case "heard":
      if (feed.phase === "paused") return [feed, []];
      return [
        { ...feed, phase: "live", since: now, failures: 0, mute: 0, lastId: happening.id || feed.lastId },
        feed.failures > 0 ? ["retry"] : [],
      ];
    case "told":
      return [feed, onWord(happening.name)];
    case "ended":
      return ended(feed, happening.status, happening.luck ?? 0.5, now);
    case "tick":
      return tick(feed, now);
  }
}

/** Returns the polling interval in ms if the stream has failed. Otherwise returns false, which turns polling off. */
export function pollMs(feed: Feed): number | false {
  if (feed.phase === "live" || feed.phase === "paused" || feed.failures === 0) return false;
  return isHeld(feed) ? HELD_POLL_MS : POLL_MS;
}

/** Returns whether a proxy seems to be buffering the stream. */
export function isHeld(feed: Feed): boolean {
  return feed.mute >= HELD_AFTER;
}

function shown(feed: Feed, now: number): Step {
  if (feed.phase === "live" && now - feed.since > HIDDEN_MS) return reopen(feed, now);
  if (feed.phase === "paused" || feed.phase === "waiting") return opening(feed, now, []);
  return [feed, []];
}

function onWord(name: string): Effect[] {
  if (name === "hello" || name === "reset") return ["refetch"];
  return name === "expired" ? ["renew"] : [];
}

function ended(feed: Feed, status: number | undefined, luck: number, now: number): Step {
  if (feed.phase === "paused" || feed.phase === "waiting") return [feed, []];
  const failures = feed.failures + 1;
  const growing = Math.min(FIRST_PAUSE_MS * 2 ** (failures - 1), LONGEST_PAUSE_MS);
  const pause = status !== undefined && ABSENT.has(status) ? ABSENT_AGAIN_MS : growing * (0.5 + luck);
  return [{ ...feed, phase: "waiting", since: now, pause, failures }, status === 401 ? ["renew"] : []];
}

function tick(feed: Feed, now: number): Step {
  if (feed.hiddenAt !== undefined && now - feed.hiddenAt > HIDDEN_MS && feed.phase !== "paused") {
    return [{ ...feed, phase: "paused", since: now }, ["close"]];
  }
  const passed = now - feed.since;
  if (feed.phase === "opening" && passed > HELLO_MS) {
    const mute = { ...feed, mute: feed.mute + 1, failures: feed.failures + 1 };
    if (!isHeld(mute)) return reopen(mute, now);
    return [{ ...mute, phase: "waiting", since: now, pause: HELD_AGAIN_MS }, ["close"]];
  }
  if (feed.phase === "live" && passed > SILENT_MS) return reopen({ ...feed, failures: 1 }, now);
  if (feed.phase === "waiting" && passed >= feed.pause) return opening(feed, now, []);
  return [feed, []];
}

function reopen(feed: Feed, now: number): Step {
  return opening(feed, now, ["close"]);
}

function opening(feed: Feed, now: number, before: Effect[]): Step {
  return [{ ...feed, phase: "opening", since: now }, [...before, "open"]];
}

/** Status codes that mean "this server has no stream for you". */
const ABSENT = new Set([403, 404, 501]);
