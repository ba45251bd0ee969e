/** Reads one stream of server-sent events over its own connection. */

import { INITIAL_STATE, parseChunk, type ServerEvent } from "./sse";

export type OnChunk = (events: ServerEvent[], id: string) => void;

/**
 * Reads a stream of events to its end, and calls `onChunk` for each chunk that arrives. Never throws.
 *
 * Returns undefined if the stream opened and later ended.
 * If it could not be opened, returns the HTTP status, or 0 if there was no answer.
 */
export async function readStream(
  path: string,
  lastId: string,
  signal: AbortSignal,
  onChunk: OnChunk,
): Promise<number | undefined> {
  const headers: Record<string, string> = { Accept: "text/event-stream" };
  if (lastId !== "") headers["Last-Event-ID"] = lastId;
  let opened = false;
  try {
    const response = await fetch(path, { headers, credentials: "same-origin", cache: "no-store", signal });
    if (!response.ok || !response.body) return response.status;
    opened = true;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let state = { ...INITIAL_STATE, id: lastId };
    for (;;) {
      const { value, done } = await reader.read();
      if (done || signal.aborted) return undefined;
      const next = parseChunk(state, value);
      state = next.state;
      onChunk(next.events, state.id);
    }
  } catch {
    return opened ? undefined : 0;
  }
}
