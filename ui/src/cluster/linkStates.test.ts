import { expect, test } from "vitest";
import type { LinksAnswer } from "../api/types";
import { clockAhead, linkState } from "./linkStates";

const row = { address: "", to_address: "", downs: 0, loss_percent: 0 };
const answer: LinksAnswer = {
  links: [
    { ...row, node: "a", to: "b", link: 0, connected: 1, latency_us: 300 },
    { ...row, node: "b", to: "a", link: 0, connected: 1, latency_us: 450, loss_percent: 12.5 },
    { ...row, node: "a", to: "b", link: 1, connected: 0, latency_us: 0 },
    { ...row, node: "b", to: "a", link: 1, connected: 0, latency_us: 0 },
    { ...row, node: "b", to: "c", link: 1, connected: 1, latency_us: 2000, loss_percent: undefined },
  ],
  clocks: [
    { node: "a", to: "b", ahead_ms: 40, unsure_ms: 9, asked: 1 },
    { node: "b", to: "a", ahead_ms: -42, unsure_ms: 1, asked: 1 },
  ],
  warnings: [{ kind: "link-down", nodes: ["a", "b"], link: 1, sentence: "" }],
  silent: [],
};

test("a link shows the worst values that its two ends report", () => {
  expect(linkState(answer, "a", 0, [])).toEqual({ down: [], latencyMs: 0.45, lossPercent: 12.5 });
});

test("an unreachable node is named once, and working connections still count", () => {
  expect(linkState(answer, "a", 1, [])).toEqual({
    down: ["b"],
    latencyMs: undefined,
    lossPercent: undefined,
  });
  expect(linkState(answer, "b", 1, [])).toEqual({ down: ["a"], latencyMs: 2, lossPercent: undefined });
});

test("a missing connection is a fault only with the server's warning, or if it leads to a lost node", () => {
  const unwarned = { ...answer, warnings: [] };
  expect(linkState(unwarned, "a", 1, [])).toBeUndefined();
  expect(linkState(unwarned, "a", 1, ["b"])?.down).toEqual(["b"]);
});

test("a link or clock without a report has no state", () => {
  expect(linkState(answer, "a", 2, [])).toBeUndefined();
  expect(linkState(null, "a", 0, [])).toBeUndefined();
  expect(clockAhead(null, "a", "b")).toBeUndefined();
});

test("the more precise clock measurement counts, whichever node made it", () => {
  expect(clockAhead(answer, "a", "b")).toBe(42);
  expect(clockAhead(answer, "b", "a")).toBe(-42);
});
