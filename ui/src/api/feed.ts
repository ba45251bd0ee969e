/**
 * Decides when the page opens and closes its event stream, and when it polls instead. It is a pure state
 * machine: `step` takes an input, and returns the next state and the effects that the caller must run.
 *
 *     paused ──shown──► opening ──data───► live
 *        ▲                 ▲  └─ended─► waiting ──► opening
 *        └── hidden ───────┴──────────────┘
 *
 * - A hidden tab closes its stream after a while, because all tabs share the browser's six connections to a
 *   host. When the tab is shown again, it resumes after the last event id.
 *   If the server can't resume there, it sends `reset`.
 * - The server sends a heartbeat every 15 s.
 *   A stream that is silent for `SILENCE_TIMEOUT_MS` counts as dead, even if its socket is still open.
 * - If a stream opens but stays silent, a proxy is probably buffering it (`isBuffered`).
 *   The page then polls slowly, and tries the stream again from time to time.
 */

/** How long to wait for the first event, which the server sends at once. */
export const HELLO_TIMEOUT_MS = 6_000;
/** How long a stream may be silent before it counts as dead. The server sends a heartbeat every 15 s. */
export const SILENCE_TIMEOUT_MS = 40_000;
/** How long a hidden tab keeps its stream open. */
export const HIDDEN_MS = 20_000;
/** The pause before the next attempt, if a proxy seems to buffer the stream. */
export const BUFFERED_RETRY_MS = 30_000;
/** The pause before the next attempt, if the server offers no stream to this user. */
export const UNAVAILABLE_RETRY_MS = 300_000;
export const LONGEST_PAUSE_MS = 10_000;
const FIRST_PAUSE_MS = 250;
/** After this many silent streams in a row, the page assumes that a proxy is buffering them. */
const BUFFERED_AFTER = 2;
const POLL_MS = 2_000;
const BUFFERED_POLL_MS = 5_000;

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
  silentStreams: number;
  /** When the page was hidden, in ms; undefined while it is visible. */
  hiddenAt: number | undefined;
}

export type FeedInput =
  | { kind: "shown" }
  | { kind: "hidden" }
  /** Data has arrived. `id` is the last event id that the stream has sent so far. */
  | { kind: "data"; id: string }
  /**
   * An event has arrived.
   * Only `hello`, `reset` and `expired` matter here, because they concern the stream itself.
   */
  | { kind: "event"; name: string }
  /**
   * The stream has ended. If it could not be opened, `status` is the HTTP status, or 0 if there was no
   * answer. `jitter` is a random number from 0 to 1 that varies the pause, so that many pages don't all
   * reconnect at once.
   */
  | { kind: "ended"; status?: number; jitter?: number }
  | { kind: "tick" };

/** An action for the caller of `step`. `retry` repeats the requests that failed while there was no stream. */
export type Effect = "open" | "close" | "refetch" | "retry" | "renew";

export const INITIAL_FEED: Feed = {
  phase: "paused",
  since: 0,
  pause: 0,
  lastId: "",
  failures: 0,
  silentStreams: 0,
  hiddenAt: undefined,
};

type Step = [Feed, Effect[]];

/** Returns the feed's next state, and the effects to run. `now` is the time of a monotonic clock, in ms. */
export function step(feed: Feed, input: FeedInput, now: number): Step {
  switch (input.kind) {
    case "shown":
      return onShown({ ...feed, hiddenAt: undefined }, now);
    case "hidden":
      return [{ ...feed, hiddenAt: now }, []];
    case "data":
      if (feed.phase === "paused") return [feed, []];
      return [
        {
          ...feed,
          phase: "live",
          since: now,
          failures: 0,
          silentStreams: 0,
          lastId: input.id || feed.lastId,
        },
        feed.failures > 0 ? ["retry"] : [],
      ];
    case "event":
      return [feed, effectsOfEvent(input.name)];
    case "ended":
      return onEnded(feed, input.status, input.jitter ?? 0.5, now);
    case "tick":
      return onTick(feed, now);
  }
}

/**
 * Returns the polling interval in ms if the stream has failed.
 * Otherwise returns false, which turns polling off.
 */
export function pollMs(feed: Feed): number | false {
  if (feed.phase === "live" || feed.phase === "paused" || feed.failures === 0) return false;
  return isBuffered(feed) ? BUFFERED_POLL_MS : POLL_MS;
}

/** Returns whether a proxy seems to be buffering the stream. */
export function isBuffered(feed: Feed): boolean {
  return feed.silentStreams >= BUFFERED_AFTER;
}

function onShown(feed: Feed, now: number): Step {
  if (feed.phase === "live" && now - feed.since > HIDDEN_MS) return reopen(feed, now);
  if (feed.phase === "paused" || feed.phase === "waiting") return open(feed, now, []);
  return [feed, []];
}

function effectsOfEvent(name: string): Effect[] {
  if (name === "hello" || name === "reset") return ["refetch"];
  return name === "expired" ? ["renew"] : [];
}

function onEnded(feed: Feed, status: number | undefined, jitter: number, now: number): Step {
  if (feed.phase === "paused" || feed.phase === "waiting") return [feed, []];
  const failures = feed.failures + 1;
  const backoff = Math.min(FIRST_PAUSE_MS * 2 ** (failures - 1), LONGEST_PAUSE_MS);
  const pause =
    status !== undefined && UNAVAILABLE_STATUSES.has(status)
      ? UNAVAILABLE_RETRY_MS
      : backoff * (0.5 + jitter);
  return [{ ...feed, phase: "waiting", since: now, pause, failures }, status === 401 ? ["renew"] : []];
}

function onTick(feed: Feed, now: number): Step {
  if (feed.hiddenAt !== undefined && now - feed.hiddenAt > HIDDEN_MS && feed.phase !== "paused") {
    return [{ ...feed, phase: "paused", since: now }, ["close"]];
  }
  const elapsed = now - feed.since;
  if (feed.phase === "opening" && elapsed > HELLO_TIMEOUT_MS) {
    const next: Feed = { ...feed, silentStreams: feed.silentStreams + 1, failures: feed.failures + 1 };
    if (!isBuffered(next)) return reopen(next, now);
    return [{ ...next, phase: "waiting", since: now, pause: BUFFERED_RETRY_MS }, ["close"]];
  }
  if (feed.phase === "live" && elapsed > SILENCE_TIMEOUT_MS) return reopen({ ...feed, failures: 1 }, now);
  if (feed.phase === "waiting" && elapsed >= feed.pause) return open(feed, now, []);
  return [feed, []];
}

function reopen(feed: Feed, now: number): Step {
  return open(feed, now, ["close"]);
}

function open(feed: Feed, now: number, effects: Effect[]): Step {
  return [{ ...feed, phase: "opening", since: now }, [...effects, "open"]];
}

/** Status codes that mean "this server has no stream for you". */
const UNAVAILABLE_STATUSES = new Set([403, 404, 501]);
