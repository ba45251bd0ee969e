import { expect, it } from "vitest";
import type { Finding } from "../api/verdicts";
import { en } from "../i18n/en";
import { lastTestText } from "./lastTest";
import { faultsOf } from "./results";

const fault = (
  vmid: number,
  code: Finding["code"],
  level: Finding["level"],
  more: Partial<Finding> = {},
) => ({
  vmid,
  finding: { code, level, ...more },
});

it("names each fault once with its guests, the broken ones first", () => {
  const faults = [
    fault(100, "backup-copy-missing", "gap", { storage: "local", node: "n2" }),
    fault(100, "backup-second-offline", "gap", { storage: "s3" }),
    fault(101, "backup-failed", "broken", { time: 5 }),
    fault(102, "backup-failed", "broken", { time: 6 }),
    fault(103, "backup-test-failed", "broken", { cause: "damaged" }),
  ];
  expect(faultsOf({ id: "a", last: 1, faults }, en).map(({ text, vmids }) => [text, ...vmids])).toEqual([
    ["failed", 101, 102],
    ["damaged", 103],
    ["no recent backup on local (n2)", 100],
    ["s3 is offline", 100],
  ]);
});

it("a guest without a first backup is named only if the job has made others", () => {
  const faults = [fault(100, "backup-pending", "gap")];
  expect(faultsOf({ id: "a", faults }, en)).toEqual([]);
  expect(faultsOf({ id: "a", last: 1, faults }, en)).toMatchObject([{ text: "none yet", vmids: [100] }]);
});

it("damage is not called a failed restore test, even if no piece is named", () => {
  const verification = { state: "failed", time: 0, text: "" } as const;
  expect(lastTestText(en, { verification }, 60)).toMatch(/^Restore test: Failed/);
  expect(lastTestText(en, { verification: { ...verification, damaged: "" } }, 60)).toMatch(/^Damaged/);
});
