import { expect, test } from "vitest";
import { INITIAL_STATE, parseChunk, type ServerEvent } from "./sse";

const STREAM =
  'id: a-0\nevent: hello\ndata: {}\n\n: still here\n\nid: a-1\nevent: task\ndata: {"upid":"U"}\n\nid: a-2\n: still here\n\n';

function readAll(chunks: string[]) {
  let state = INITIAL_STATE;
  const events: ServerEvent[] = [];
  for (const chunk of chunks) {
    const result = parseChunk(state, chunk);
    state = result.state;
    events.push(...result.events);
  }
  return { state, events };
}

test("an event has a name, data and an id; a comment is not an event", () => {
  const { state, events } = readAll([STREAM]);
  expect(events).toEqual([
    { name: "hello", data: "{}", id: "a-0" },
    { name: "task", data: '{"upid":"U"}', id: "a-1" },
  ]);
  expect(state).toEqual({ rest: "", id: "a-2" });
});

test("the result does not depend on how the stream is split into chunks", () => {
  const whole = readAll([STREAM]);
  for (let offset = 0; offset <= STREAM.length; offset += 1) {
    expect(readAll([STREAM.slice(0, offset), STREAM.slice(offset)])).toEqual(whole);
  }
  expect(readAll(Array.from(STREAM))).toEqual(whole);
});

test("carriage returns and several lines of data are parsed according to the standard", () => {
  expect(readAll(["data: a\r\nda", "ta:b\r", "\n\r\n"]).events).toEqual([
    { name: "message", data: "a\nb", id: "" },
  ]);
});

test("an incomplete block yields no event", () => {
  expect(readAll(["event: task\ndata: {}\n"]).events).toEqual([]);
});
