/**
 * Shares each event stream among all windows of the browser, because a browser opens at most six connections
 * to a host.
 *
 * The window that holds the stream's Web Lock reads the stream, and forwards the events over a
 * BroadcastChannel. If that window closes, hangs or is hidden, another window takes the lock and resumes
 * after the last event that it received.
 *
 * A SharedWorker can't do this job. If the user has accepted the node's untrusted certificate as an
 * exception, browsers still block a worker's requests.
 */

import { readStream, type OnChunk } from "./readStream";
import { Replay } from "./replay";
import { userInCookie } from "./session";
import type { ServerEvent } from "./sse";

/** How long a window waits for an answer from the reading window before it takes over the stream. */
export const TAKEOVER_MS = 4_000;
/**
 * The locks that limit the browser to two streamed task logs.
 * With the main stream, this leaves three connections free.
 */
const LOG_LOCKS = ["kvorum log 1", "kvorum log 2"];
/** The status that `readLog` returns when too many task logs are being streamed. */
export const BUSY = 503;

/**
 * A message between windows.
 * The windows may run different versions of the page, so keep these names unchanged.
 */
type WindowMessage =
  /** A window asks for all events after `id`. */
  | { kind: "ask"; window: string; id: string }
  /** The reading window has not received anything yet. */
  | { kind: "wait" }
  /** Events from the reading window. `to` is set if they are meant for one window that has to catch up. */
  | { kind: "told"; reader: string; to?: string; events: ServerEvent[]; id: string }
  /** The stream has ended. `status` is the result of `readStream`. */
  | { kind: "over"; status: number | undefined };

type Read = typeof readStream;

/**
 * Reads a stream like `readStream`, or gets its events from another window of the same user. Never throws.
 */
export function readShared(
  path: string,
  lastId: string,
  signal: AbortSignal,
  onChunk: OnChunk,
  read: Read = readStream,
): Promise<number | undefined> {
  if (signal.aborted) return Promise.resolve(undefined);
  if (!("locks" in navigator)) return read(path, lastId, signal, onChunk);
  return new Promise((resolve) => {
    const windowId = crypto.randomUUID();
    const name = `kvorum ${userInCookie()} ${path}`;
    const channel = new BroadcastChannel(name);
    const controller = new AbortController();
    const broadcast = (message: WindowMessage) => controller.signal.aborted || channel.postMessage(message);
    let id = lastId;
    /** The reading window that this window follows. No event from it has been missed so far. */
    let reader: string | undefined;
    /** The reading window that this window last asked for missed events. */
    let askedReader: string | undefined;

    const finish = (status?: number) => {
      clearTimeout(takeoverTimer);
      controller.abort();
      channel.close();
      resolve(status);
    };
    const deliver: OnChunk = (events, newId) => {
      id = newId;
      onChunk(events, newId);
    };
    const follow = ({ data: message }: MessageEvent<WindowMessage>) => {
      if (message.kind === "ask") return;
      clearTimeout(takeoverTimer);
      if (message.kind === "over") finish(message.status);
      else if (
        message.kind === "told" &&
        (message.to === windowId || (!message.to && message.reader === reader))
      ) {
        reader = message.reader;
        deliver(message.events, message.id);
      } else if (message.kind === "told" && message.reader !== reader && message.reader !== askedReader) {
        askedReader = message.reader;
        broadcast({ kind: "ask", window: windowId, id });
      }
    };
    const lead = async () => {
      clearTimeout(takeoverTimer);
      const replay = new Replay(id);
      let hasData = false;
      channel.onmessage = ({ data: message }: MessageEvent<WindowMessage>) => {
        if (message.kind !== "ask") return;
        if (hasData) {
          broadcast({
            kind: "told",
            reader: windowId,
            to: message.window,
            events: replay.since(message.id),
            id: replay.id,
          });
        } else broadcast({ kind: "wait" });
      };
      const status = await read(path, id, controller.signal, (events, newId) => {
        hasData = true;
        replay.add(events, newId);
        broadcast({ kind: "told", reader: windowId, events, id: newId });
        deliver(events, newId);
      });
      if (controller.signal.aborted) return;
      broadcast({ kind: "over", status });
      finish(status);
    };
    const requestLock = (options: LockOptions) => {
      // The request fails if this window has stopped listening, or if another window has stolen the lock.
      navigator.locks.request(name, options, lead).catch(() => finish());
    };

    channel.onmessage = follow;
    const takeoverTimer = setTimeout(() => requestLock({ steal: true }), TAKEOVER_MS);
    signal.addEventListener("abort", () => finish());
    requestLock({ signal: controller.signal });
    broadcast({ kind: "ask", window: windowId, id });
  });
}

/** Streams a task's log. Returns `BUSY` if the browser is already streaming as many logs as it may. */
export const readLog: Read = async (path, lastId, signal, onChunk) => {
  if (!("locks" in navigator)) return readStream(path, lastId, signal, onChunk);
  for (const name of LOG_LOCKS) {
    const result = await navigator.locks.request(name, { ifAvailable: true }, async (lock) =>
      lock === null ? null : { status: await readStream(path, lastId, signal, onChunk) },
    );
    if (result !== null) return result.status;
  }
  return BUSY;
};
