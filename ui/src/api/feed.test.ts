import { describe, expect, test } from "vitest";
import {
  UNAVAILABLE_RETRY_MS,
  BUFFERED_RETRY_MS,
  HELLO_TIMEOUT_MS,
  HIDDEN_MS,
  isBuffered,
  LONGEST_PAUSE_MS,
  INITIAL_FEED,
  pollMs,
  SILENCE_TIMEOUT_MS,
  step,
  type Effect,
  type Feed,
  type FeedInput,
} from "./feed";

/**
 * Runs `step` for each input, `delay` ms after the previous one.
 * Returns the final state and all effects in order.
 */
function play(...inputs: [after: number, FeedInput][]): { feed: Feed; allEffects: Effect[]; now: number } {
  let feed = INITIAL_FEED;
  let now = 1000;
  const allEffects: Effect[] = [];
  for (const [delay, input] of inputs) {
    now += delay;
    const [next, effects] = step(feed, input, now);
    feed = next;
    allEffects.push(...effects);
  }
  return { feed, allEffects, now };
}

const shown: FeedInput = { kind: "shown" };
const hidden: FeedInput = { kind: "hidden" };
const tick: FeedInput = { kind: "tick" };
const data = (id: string): FeedInput => ({ kind: "data", id });
const event = (name: string): FeedInput => ({ kind: "event", name });
const ended = (status?: number): FeedInput => ({ kind: "ended", status, jitter: 0.5 });

test("a visible page opens one stream, refetches once after hello, and does not poll", () => {
  const { feed, allEffects } = play(
    [0, shown],
    [50, data("a-1")],
    [0, event("hello")],
    [14_000, data("a-9")],
    [1000, tick],
  );
  expect(allEffects).toEqual(["open", "refetch"]);
  expect(feed).toMatchObject({ phase: "live", lastId: "a-9" });
  expect(pollMs(feed)).toBe(false);
});

describe("a stream that ends", () => {
  test("is soon resumed after its last event, and the page polls until then", () => {
    const { feed } = play([0, shown], [0, data("a-1")], [9, ended()]);
    expect(pollMs(feed)).toBe(2000);
    const reopened = play([0, shown], [0, data("a-1")], [9, ended()], [300, tick]);
    expect(reopened.allEffects).toEqual(["open", "open"]);
    expect(reopened.feed.lastId).toBe("a-1");
  });
  test("makes the page retry its failed requests once the stream is back", () => {
    const { allEffects } = play(
      [0, shown],
      [0, data("a-1")],
      [9, ended()],
      [300, tick],
      [5, data("a-2")],
      [5, data("a-3")],
    );
    expect(allEffects).toEqual(["open", "open", "retry"]);
  });
  test("waits longer each time it fails, but never longer than its bound", () => {
    const failing = Array.from({ length: 20 }, (): [number, FeedInput][] => [
      [LONGEST_PAUSE_MS * 2, tick],
      [1, ended(0)],
    ]).flat();
    const { feed } = play([0, shown], ...failing);
    expect(feed.pause).toBe(LONGEST_PAUSE_MS);
    expect(play([0, shown], [1, ended(0)], [999, tick], [1, ended(0)]).feed.pause).toBe(500);
  });
  test("is retried much later if the server offers no stream", () => {
    const { feed } = play([0, shown], [1, ended(501)]);
    expect(feed.pause).toBe(UNAVAILABLE_RETRY_MS);
    expect(isBuffered(feed)).toBe(false);
  });
  test.each([401])("with status %d makes the page renew its ticket", (status) => {
    expect(play([0, shown], [1, ended(status)]).allEffects).toEqual(["open", "renew"]);
  });
});

test("the event reset causes a refetch, expired causes a renewal, and cut causes neither", () => {
  expect(play([0, shown], [1, data("")], [0, event("reset")]).allEffects).toEqual(["open", "refetch"]);
  expect(play([0, shown], [1, data("")], [0, event("expired")]).allEffects).toEqual(["open", "renew"]);
  expect(play([0, shown], [1, data("")], [0, event("cut")], [0, ended()]).allEffects).toEqual(["open"]);
});

test("a live stream that is silent for too long is dead: it is closed and opened again", () => {
  const { feed, allEffects } = play([0, shown], [1, data("a-5")], [SILENCE_TIMEOUT_MS + 1, tick]);
  expect(allEffects).toEqual(["open", "close", "open"]);
  expect(feed).toMatchObject({ phase: "opening", lastId: "a-5" });
});

describe("a hidden tab", () => {
  test("closes its stream after a while, and resumes it when shown again", () => {
    const { feed, allEffects } = play(
      [0, shown],
      [1, data("a-5")],
      [1, hidden],
      [HIDDEN_MS + 1, tick],
      [9, shown],
    );
    expect(allEffects).toEqual(["open", "close", "open"]);
    expect(feed.lastId).toBe("a-5");
  });
  test("keeps its stream if it is hidden only briefly", () => {
    expect(play([0, shown], [1, data("a-5")], [1, hidden], [500, tick], [1, shown]).allEffects).toEqual([
      "open",
    ]);
  });
  test("neither polls nor reconnects while paused, and ignores late data from the old stream", () => {
    const { feed, allEffects } = play(
      [0, shown],
      [1, hidden],
      [HIDDEN_MS + 1, tick],
      [5, data("a-9")],
      [5, ended()],
      [99_999, tick],
    );
    expect(allEffects).toEqual(["open", "close"]);
    expect(feed.phase).toBe("paused");
    expect(pollMs(feed)).toBe(false);
  });
  test("after a sleep does not trust the connection it had", () => {
    expect(play([0, shown], [1, data("a-5")], [3_600_000, shown]).allEffects).toEqual([
      "open",
      "close",
      "open",
    ]);
  });
});

describe("a stream that a proxy buffers", () => {
  const firstTimeout: [number, FeedInput][] = [
    [0, shown],
    [HELLO_TIMEOUT_MS + 1, tick],
  ];
  test("counts as buffered after two attempts, and the page then polls slowly", () => {
    expect(isBuffered(play(...firstTimeout).feed)).toBe(false);
    const { feed, allEffects } = play(...firstTimeout, [HELLO_TIMEOUT_MS + 1, tick]);
    expect(allEffects).toEqual(["open", "close", "open", "close"]);
    expect(isBuffered(feed)).toBe(true);
    expect(pollMs(feed)).toBe(5000);
  });
  test("is retried later, and no longer counts as buffered once data arrives", () => {
    const { feed } = play(
      ...firstTimeout,
      [HELLO_TIMEOUT_MS + 1, tick],
      [BUFFERED_RETRY_MS, tick],
      [1, data("a-1")],
    );
    expect(isBuffered(feed)).toBe(false);
    expect(pollMs(feed)).toBe(false);
  });
});
