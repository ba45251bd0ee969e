/** Converts HA rules between their form and the API. Pure. */

import type { HaRule } from "../api/ha";
import type { Parameters } from "../api/client";
import { words } from "./model";

/** The kinds of rules. The first two tie VMs to nodes. The last two keep VMs together or apart. */
export const RULE_KINDS = ["preferred", "only", "together", "apart"] as const;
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

export const NEW_RULE: RuleForm = { name: "", kind: "preferred", resources: [], nodes: {}, active: true, comment: "" };

export const isAboutNodes = (kind: RuleKind): boolean => kind === "preferred" || kind === "only";

/** Returns the kinds to which an existing rule can be changed. Its type (node or resource affinity) must stay the same. */
export function kindsLike(kind: RuleKind): RuleKind[] {
  return RULE_KINDS.filter((each) => isAboutNodes(each) === isAboutNodes(kind));
}

export function readRule(rule: HaRule): RuleForm {
  const aboutNodes = rule.strict ? "only" : "preferred";
  const aboutGuests = rule.affinity === "negative" ? "apart" : "together";
  return {
    name: rule.rule,
    kind: rule.type === "node-affinity" ? aboutNodes : aboutGuests,
    resources: words(rule.resources),
    nodes: Object.fromEntries(words(rule.nodes).map((word) => [word.split(":")[0] ?? "", word.split(":")[1] ?? "0"])),
    active: !rule.disable,
    comment: rule.comment ?? "",
  };
}

/**
 * Returns whether the rule can be saved. It needs a name. A node rule also needs a VM and a node, and other rules need two VMs.
 */
export function isComplete({ name, kind, resources, nodes }: RuleForm): boolean {
  const enough = isAboutNodes(kind) ? resources.length > 0 && Object.keys(nodes).length > 0 : resources.length > 1;
  return name !== "" && enough;
}

/** Returns the API parameters for the form. For an existing rule, it returns only the type and what differs from `before`. */
export function printRule(form: RuleForm, before?: RuleForm): Parameters {
  const now = settingsOf(form);
  const then = before ? settingsOf(before) : { comment: "", disable: 0 };
  const changed = Object.entries(now).filter(([key, value]) => value !== then[key]);
  return { type: isAboutNodes(form.kind) ? "node-affinity" : "resource-affinity", ...Object.fromEntries(changed) };
}

function settingsOf({ kind, resources, nodes, active, comment }: RuleForm): Record<string, string | number> {
  const chosen = Object.entries(nodes).map(([node, priority]) => (Number(priority) > 0 ? `${node}:${priority}` : node));
  return {
    resources: resources.join(),
    ...(isAboutNodes(kind)
      ? { nodes: chosen.join(), strict: kind === "only" ? 1 : 0 }
      : { affinity: kind === "apart" ? "negative" : "positive" }),
    disable: active ? 0 : 1,
    comment,
  };
}
