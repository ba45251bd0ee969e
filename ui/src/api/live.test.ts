import { QueryObserver } from "@tanstack/react-query";
import { afterEach, expect, test } from "vitest";
import { liveData, outdate } from "./live";

const settled = () => new Promise((resolve) => setTimeout(resolve));
afterEach(() => liveData.clear());

test("changes during the first request cause one more request", async () => {
  const answers: ((text: string) => void)[] = [];
  const queryFn = () => new Promise<string>((resolve) => answers.push(resolve));
  const stop = new QueryObserver(liveData, { queryKey: ["jobs"], queryFn }).subscribe(() => undefined);
  void outdate({ queryKey: ["jobs"] });
  void outdate({ queryKey: ["jobs"] });
  answers[0]?.("old");
  await settled();
  expect(answers).toHaveLength(2);
  answers[1]?.("new");
  await settled();
  expect(liveData.getQueryData(["jobs"])).toBe("new");
  stop();
});
