/** Converts HA rules between their form and the API. Pure. */

import type { HaRule } from "../api/ha";
import type { Parameters } from "../api/client";
import { splitList } from "./model";

/** The kinds of rules. The first four concern nodes. The last two keep VMs together or apart. */
export const RULE_KINDS = ["preferred", "only", "avoid", "never", "together", "apart"] as const;
export type RuleKind = (typeof RULE_KINDS)[number];

export interface RuleForm {
  name: string;
  kind: RuleKind;
  /** Resource ids such as vm:100. */
  resources: readonly string[];
  /** The priority of each selected node. */
  nodes: Readonly<Record<string, string>>;
  active: boolean;
  comment: string;
}

export const NEW_RULE: RuleForm = {
  name: "",
  kind: "preferred",
  resources: [],
  nodes: {},
  active: true,
  comment: "",
};

export const isNodeRule = (kind: RuleKind): boolean => kind !== "together" && kind !== "apart";

/** Returns whether the rule keeps VMs off its nodes. */
export const isNegative = (kind: RuleKind): boolean => kind === "avoid" || kind === "never";

/**
 * Returns the kinds to which an existing rule can be changed.
 * Its type (node or resource affinity) must stay the same.
 */
export function compatibleKinds(kind: RuleKind): RuleKind[] {
  return RULE_KINDS.filter((other) => isNodeRule(other) === isNodeRule(kind));
}

export function readRule(rule: HaRule): RuleForm {
  const [loose, strict] =
    rule.affinity === "negative" ? (["avoid", "never"] as const) : (["preferred", "only"] as const);
  const nodeKind = rule.strict ? strict : loose;
  const resourceKind = rule.affinity === "negative" ? "apart" : "together";
  return {
    name: rule.rule,
    kind: rule.type === "node-affinity" ? nodeKind : resourceKind,
    resources: splitList(rule.resources),
    nodes: Object.fromEntries(
      splitList(rule.nodes).map((entry) => [entry.split(":")[0] ?? "", entry.split(":")[1] ?? "0"]),
    ),
    active: !rule.disable,
    comment: rule.comment ?? "",
  };
}

/**
 * Returns whether the rule can be saved. It needs a name.
 * A node rule also needs a VM and a node, and other rules need two VMs.
 */
export function isComplete({ name, kind, resources, nodes }: RuleForm): boolean {
  const hasMembers = isNodeRule(kind)
    ? resources.length > 0 && Object.keys(nodes).length > 0
    : resources.length > 1;
  return name !== "" && hasMembers;
}

/**
 * Returns the API parameters for the form.
 * For an existing rule, it returns only the type and what differs from `before`.
 */
export function printRule(form: RuleForm, before?: RuleForm): Parameters {
  const newSettings = settingsOf(form);
  const defaults = { comment: "", disable: 0, strict: 0, affinity: isNodeRule(form.kind) ? "positive" : "" };
  const oldSettings: Record<string, string | number> = before ? settingsOf(before) : defaults;
  const changed = Object.entries(newSettings).filter(([key, value]) => value !== oldSettings[key]);
  return {
    type: isNodeRule(form.kind) ? "node-affinity" : "resource-affinity",
    ...Object.fromEntries(changed),
  };
}

function settingsOf({ kind, resources, nodes, active, comment }: RuleForm): Record<string, string | number> {
  const entries = Object.entries(nodes).map(([node, priority]) =>
    Number(priority) > 0 && !isNegative(kind) ? `${node}:${priority}` : node,
  );
  return {
    resources: resources.join(),
    ...(isNodeRule(kind)
      ? { nodes: entries.join(), strict: kind === "only" || kind === "never" ? 1 : 0 }
      : {}),
    affinity: kind === "apart" || isNegative(kind) ? "negative" : "positive",
    disable: active ? 0 : 1,
    comment,
  };
}
