/** Reads one stream of server-sent events over its own connection. */

import { BEGINNING, readPiece, type ServerEvent } from "./sse";

export type OnPiece = (events: ServerEvent[], id: string) => void;

/**
 * Reads a stream of events to its end, and calls `onPiece` for each chunk that arrives. Never throws.
 *
 * Returns undefined if the stream opened and later ended. If it could not be opened, returns the HTTP status, or 0 if there was
 * no answer.
 */
export async function readStream(
  path: string,
  lastId: string,
  signal: AbortSignal,
  onPiece: OnPiece,
): Promise<number | undefined> {
  const headers: Record<string, string> = { Accept: "text/event-stream" };
  if (lastId !== "") headers["Last-Event-ID"] = lastId;
  let began = false;
  try {
    const answer = await fetch(path, { headers, credentials: "same-origin", cache: "no-store", signal });
    if (!answer.ok || !answer.body) return answer.status;
    began = true;
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let reading = { ...BEGINNING, id: lastId };
    for (;;) {
      const { value, done } = await reader.read();
      if (done || signal.aborted) return undefined;
      const next = readPiece(reading, value);
      reading = next.reading;
      onPiece(next.events, reading.id);
    }
  } catch {
    return began ? undefined : 0;
  }
}
