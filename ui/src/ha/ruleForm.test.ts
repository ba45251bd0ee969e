import { expect, test } from "vitest";
import { isComplete, compatibleKinds, NEW_RULE, printRule, readRule } from "./ruleForm";

const nodeRule = {
  rule: "fast",
  type: "node-affinity",
  resources: "vm:100,vm:101",
  nodes: "n1:2,n2",
} as const;
const apartRule = {
  rule: "dns",
  type: "resource-affinity",
  resources: "vm:1,vm:2",
  affinity: "negative",
  disable: 1,
} as const;

test("a rule is read, and printed as it was", () => {
  expect(readRule(nodeRule)).toMatchObject({ kind: "preferred", nodes: { n1: "2", n2: "0" }, active: true });
  expect(printRule(readRule(nodeRule))).toEqual({
    type: "node-affinity",
    resources: "vm:100,vm:101",
    nodes: "n1:2,n2",
  });
  expect(readRule(apartRule)).toMatchObject({ kind: "apart", resources: ["vm:1", "vm:2"], active: false });
  expect(printRule(readRule(apartRule))).toEqual({
    type: "resource-affinity",
    resources: "vm:1,vm:2",
    affinity: "negative",
    disable: 1,
  });
});

test("only the changes and the rule's type are sent", () => {
  const before = readRule(nodeRule);
  expect(printRule({ ...before, kind: "only", comment: "x" }, before)).toEqual({
    type: "node-affinity",
    strict: 1,
    comment: "x",
  });
  expect(compatibleKinds("only")).toEqual(["preferred", "only", "avoid", "never"]);
  expect(compatibleKinds("together")).toEqual(["together", "apart"]);
});

test("a rule that keeps VMs off nodes has no priorities", () => {
  const before = readRule(nodeRule);
  const never = { type: "node-affinity", nodes: "n1,n2", strict: 1, affinity: "negative" } as const;
  expect(printRule({ ...before, kind: "never" }, before)).toEqual(never);
  const saved = readRule({ ...nodeRule, ...never });
  expect(saved.kind).toBe("never");
  expect(printRule({ ...saved, kind: "only" }, saved)).toEqual({
    type: "node-affinity",
    affinity: "positive",
  });
});

test("a rule needs a name, VMs, and nodes or a second VM", () => {
  const form = { ...NEW_RULE, name: "a", resources: ["vm:1"] };
  expect(isComplete(form)).toBe(false);
  expect(isComplete({ ...form, nodes: { n1: "0" } })).toBe(true);
  expect(isComplete({ ...form, kind: "apart" })).toBe(false);
  expect(isComplete({ ...form, kind: "apart", resources: ["vm:1", "vm:2"] })).toBe(true);
  expect(isComplete({ ...form, nodes: { n1: "0" }, name: "" })).toBe(false);
});
