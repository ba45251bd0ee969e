import { expect, test } from "vitest";
import { alive, PROBE_MS, QUIET_MS, stepPulse } from "./pulse";

const probing = stepPulse(alive(0), "tick", QUIET_MS);

test("a quiet node is probed, and counts as silent within ten seconds", () => {
  expect(stepPulse(alive(0), "tick", QUIET_MS - 1).probing).toBe(false);
  expect(probing).toMatchObject({ probing: true, silent: false });
  expect(stepPulse(probing, "unanswered", QUIET_MS + PROBE_MS).silent).toBe(true);
  expect(QUIET_MS + 1000 + PROBE_MS).toBeLessThanOrEqual(10_000);
});

test("a slow probe is no alarm if an event arrives meanwhile", () => {
  expect(stepPulse(stepPulse(probing, "heard", 7_000), "unanswered", 9_000).silent).toBe(false);
});

test("a silent node is probed again, and stays silent until it is heard", () => {
  const again = stepPulse(stepPulse(probing, "unanswered", 9_000), "tick", 11_000);
  expect(again).toMatchObject({ probing: true, silent: true });
  expect(stepPulse(again, "heard", 11_100).silent).toBe(false);
});
