/**
 * Shares each event stream among all windows of the browser, because a browser opens at most six connections to a host.
 *
 * The window that holds the stream's Web Lock reads the stream, and forwards the events over a BroadcastChannel. If that window
 * closes, hangs or is hidden, another window takes the lock and resumes after the last event that it received.
 *
 * A SharedWorker can't do this job. If the user has accepted the node's untrusted certificate as an exception, browsers still
 * block a worker's requests.
 */

import { readStream, type OnPiece } from "./readStream";
import { Replay } from "./replay";
import { userInCookie } from "./session";
import type { ServerEvent } from "./sse";

/** How long a window waits for an answer from the reading window before it takes over the stream. */
export const ANSWER_MS = 4_000;
/** The locks that limit the browser to two streamed task logs. With the main stream, this leaves three connections free. */
const LOGS = ["kvorum log 1", "kvorum log 2"];
/** The status that `readLog` returns when too many task logs are being streamed. */
export const BUSY = 503;

type Word =
  /** A window asks for all events after `id`. */
  | { kind: "ask"; window: string; id: string }
  /** The reading window has not received anything yet. */
  | { kind: "wait" }
  /** Events from the reading window. `to` is set if they are meant for one window that has to catch up. */
  | { kind: "told"; reader: string; to?: string; events: ServerEvent[]; id: string }
  | { kind: "over"; status: number | undefined };

type Read = typeof readStream;

/** Reads a stream like `readStream`, or gets its events from another window of the same user. Never throws. */
export function readShared(
  path: string,
  lastId: string,
  signal: AbortSignal,
  onPiece: OnPiece,
  read: Read = readStream,
): Promise<number | undefined> {
  if (!("locks" in navigator)) return read(path, lastId, signal, onPiece);
  return new Promise((resolve) => {
    const window = crypto.randomUUID();
    const name = `kvorum ${userInCookie()} ${path}`;
    const channel = new BroadcastChannel(name);
    const ending = new AbortController();
    const say = (word: Word) => ending.signal.aborted || channel.postMessage(word);
    let id = lastId;
    /** The reading window that this window follows. No event from it has been missed so far. */
    let reader: string | undefined;
    let asked: string | undefined;

    const finish = (status?: number) => {
      clearTimeout(patience);
      ending.abort();
      channel.close();
      resolve(status);
    };
    const take: OnPiece = (events, at) => {
      id = at;
      onPiece(events, at);
    };
    const follow = ({ data: word }: MessageEvent<Word>) => {
      if (word.kind === "ask") return;
      clearTimeout(patience);
      if (word.kind === "over") finish(word.status);
      else if (word.kind === "told" && (word.to === window || (!word.to && word.reader === reader))) {
        reader = word.reader;
        take(word.events, word.id);
      } else if (word.kind === "told" && word.reader !== reader && word.reader !== asked) {
        asked = word.reader;
        say({ kind: "ask", window, id });
      }
    };
    const lead = async () => {
      clearTimeout(patience);
      const replay = new Replay(id);
      let began = false;
      channel.onmessage = ({ data: word }: MessageEvent<Word>) => {
        if (word.kind !== "ask") return;
        if (began) say({ kind: "told", reader: window, to: word.window, events: replay.since(word.id), id: replay.id });
        else say({ kind: "wait" });
      };
      const status = await read(path, id, ending.signal, (events, at) => {
        began = true;
        replay.add(events, at);
        say({ kind: "told", reader: window, events, id: at });
        take(events, at);
      });
      if (ending.signal.aborted) return;
      say({ kind: "over", status });
      finish(status);
    };
    const queue = (options: LockOptions) => {
      // The request fails if this window has stopped listening, or if another window has stolen the lock.
      navigator.locks.request(name, options, lead).catch(() => finish());
    };

    channel.onmessage = follow;
    const patience = setTimeout(() => queue({ steal: true }), ANSWER_MS);
    signal.addEventListener("abort", () => finish());
    queue({ signal: ending.signal });
    say({ kind: "ask", window, id });
  });
}

/** Streams a task's log. Returns `BUSY` if the browser is already streaming as many logs as it may. */
export const readLog: Read = async (path, lastId, signal, onPiece) => {
  if (!("locks" in navigator)) return readStream(path, lastId, signal, onPiece);
  for (const name of LOGS) {
    const status = await navigator.locks.request(name, { ifAvailable: true }, async (lock) =>
      lock === null ? null : { status: await readStream(path, lastId, signal, onPiece) },
    );
    if (status !== null) return status.status;
  }
  return BUSY;
};
