/** Parses a stream of server-sent events (WHATWG HTML, 9.2) chunk by chunk. Pure. */

export interface ServerEvent {
  name: string;
  data: string;
  /** The value for Last-Event-ID; "" if the stream has sent no id. */
  id: string;
}

export interface ParserState {
  /** The beginning of a block that is still incomplete. */
  rest: string;
  id: string;
}

export const INITIAL_STATE: ParserState = { rest: "", id: "" };

/**
 * Parses the next chunk of the stream, and returns the events that it completes.
 * A block without data only sets the id.
 */
export function parseChunk(state: ParserState, chunk: string): { state: ParserState; events: ServerEvent[] } {
  const blocks = (state.rest + chunk.replaceAll("\r", "")).split("\n\n");
  const rest = blocks.pop() ?? "";
  const events: ServerEvent[] = [];
  let id = state.id;
  for (const block of blocks) {
    let name = "message";
    const data: string[] = [];
    for (const line of block.split("\n")) {
      const [, field = "", value = ""] = /^([^:]*):? ?(.*)$/.exec(line) ?? [];
      if (field === "id") id = value;
      else if (field === "event") name = value;
      else if (field === "data") data.push(value);
    }
    if (data.length > 0) events.push({ name, data: data.join("\n"), id });
  }
  return { state: { rest, id }, events };
}
