import { afterEach, expect, test, vi } from "vitest";
import { call, joinErrors } from "./client";

vi.mock("../i18n/current", () => ({ words: () => ({ errors: { silent: "silent" } }) }));
afterEach(() => vi.unstubAllGlobals());

test("a success whose body breaks off counts as unanswered", async () => {
  const body = new ReadableStream({ start: (stream) => stream.error(new TypeError("terminated")) });
  vi.stubGlobal("fetch", () => Promise.resolve(new Response(body)));
  await expect(call("GET", "/version")).rejects.toMatchObject({ status: 0 });
});

test("joined errors keep a cause only if all have it", () => {
  const locked = (vmid: number) => ({ message: "locked", coded: { code: "guest-locked", values: { vmid } } });
  expect(joinErrors([["a", locked(100)]]).coded).toEqual(locked(100).coded);
  expect(
    joinErrors([
      ["a", locked(100)],
      ["b", locked(101)],
    ]),
  ).toMatchObject({ message: "a: locked\nb: locked", coded: undefined });
});
