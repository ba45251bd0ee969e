import { afterEach, expect, test, vi } from "vitest";
import { readShared } from "./sharedStream";

afterEach(() => vi.unstubAllGlobals());

test("a stream that nobody wants any more is not opened", async () => {
  const request = vi.fn((_name: string, _options: LockOptions, lead: () => Promise<void>) => lead());
  vi.stubGlobal("navigator", { locks: { request } });
  vi.stubGlobal("document", { cookie: "" });
  const read = vi.fn(() => Promise.resolve(undefined));
  await readShared("/events", "", AbortSignal.abort(), () => undefined, read);
  expect(read).not.toHaveBeenCalled();
  await readShared("/events", "", new AbortController().signal, () => undefined, read);
  expect(read).toHaveBeenCalledOnce();
});
