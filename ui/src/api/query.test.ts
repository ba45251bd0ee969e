import { QueryObserver } from "@tanstack/react-query";
import { readdirSync, readFileSync } from "node:fs";
import { afterEach, expect, test } from "vitest";
import { liveData, outdate, outdateBy, readQuery } from "./query";
import { NOTHING, on, type ChangedBy } from "./topics";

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

test("an event outdates the answers that have declared its topic, and no others", async () => {
  const declarations: Record<string, ChangedBy> = {
    users: [on.file("user.cfg")],
    quorum: [on.members, on.votes],
    kinds: NOTHING,
  };
  for (const [key, changedBy] of Object.entries(declarations))
    await readQuery({ queryKey: [key], changedBy, queryFn: () => key });
  await outdateBy(new Set([on.votes, on.file("jobs.cfg")]));
  const outdated = Object.keys(declarations).filter((key) => liveData.getQueryState([key])?.isInvalidated);
  expect(outdated).toEqual(["quorum"]);
});

test("an outdated error is forgotten if no view shows it", async () => {
  const queryFn = () => Promise.reject(new Error("the guest is now on n2"));
  await readQuery({ queryKey: ["config"], changedBy: [on.guestState(100)], queryFn }).catch(() => undefined);
  expect(liveData.getQueryState(["config"])?.status).toBe("error");
  await outdateBy(new Set([on.guestState(100)]));
  expect(liveData.getQueryState(["config"])).toBeUndefined();
});

/** These ways to the cache don't ask for `changedBy`. */
const UNDECLARED = /from "@tanstack\/|liveData\s*\.(query|\w*[fF]etchQuery|ensureQueryData)\(/;

test("every query declares what changes its answer", () => {
  const root = new URL("..", import.meta.url);
  const sources = readdirSync(root, { recursive: true, encoding: "utf8" }).filter((path) =>
    /(?<!\.test)\.tsx?$/.test(path),
  );
  const found = sources.filter((path) => UNDECLARED.test(readFileSync(new URL(path, root), "utf8")));
  expect(found.sort()).toEqual(["api/query.ts", "main.tsx"]);
});
