import { expect, test } from "vitest";
import { awaitsNode } from "./offer";

test("a guest only waits if it lacks nothing else, and no third node could take a replica", () => {
  const verdict = {
    backup: [{ code: "backup-ok", level: "fine" }],
    replica: [{ code: "replica-offline", level: "broken" }],
    ha: [{ code: "ha-stays-off", level: "broken" }],
  } as const;
  const nodes = [{ state: "online" }, { state: "offline" }] as const;
  expect(awaitsNode(verdict, nodes)).toBe(true);
  expect(awaitsNode(verdict, [...nodes, { state: "online" }])).toBe(false);
  expect(awaitsNode({ ...verdict, backup: [{ code: "backup-none", level: "gap" }] }, nodes)).toBe(false);
});
