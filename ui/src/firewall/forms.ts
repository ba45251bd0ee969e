/** The fields of the dialogs for rules and options, and their conversion to the API's parameters. Pure. */

import type { Level, Macro, Rule } from "../api/firewall";
import type { FirewallText } from "../i18n/firewall";
import type { FieldSpec } from "../shell/FormDialog";
import { changed, filled, valuesOf, withDelete, type Values } from "../shell/values";

type Fields = (FieldSpec | false)[];

/** The id of the list from which the browser completes the names of aliases and IP sets. */
export const NAMES_LIST = "firewall-names";
const ACTIONS = ["ACCEPT", "DROP", "REJECT"] as const;
const PROTOCOLS = ["tcp", "udp", "icmp", "ipv6-icmp", "sctp", "gre", "esp", "ah", "igmp", "ospf", "vrrp"];
const WITH_PORTS = ["tcp", "udp", "sctp"];
const WITH_TYPES = ["icmp", "ipv6-icmp"];
const MATCHES = ["macro", "proto", "dport", "sport", "icmp-type", "source", "dest", "iface"];

/** The page only asks whether to log. A level from a file stays as it is. */
export const logs = (level: unknown): boolean => level !== undefined && level !== "" && level !== "nolog";
const plain = (values: readonly string[]) => values.map((value) => ({ value, label: value }));
const flag = (on: boolean): string => (on ? "1" : "0");
const actionOptions = (f: FirewallText) => ACTIONS.map((value) => ({ value, label: f.actionChoices[value] }));

export function ruleForm(rule: Rule | undefined): Values {
  if (rule === undefined) return { type: "in", action: "ACCEPT", proto: "tcp", enable: "1", place: "last" };
  const values = { ...valuesOf(rule), log: flag(logs(rule.log)) };
  return rule.type === "group" ? { ...values, action: "ACCEPT", group: rule.action } : values;
}

export interface RuleChoices {
  level: Level;
  macros: readonly Macro[];
  /** The security groups. A rule within a group has none to choose from. */
  groups: readonly string[];
  /** A guest's cards. */
  cards: readonly string[];
}

export function ruleFields(
  values: Values,
  rule: Rule | undefined,
  choices: RuleChoices,
  f: FirewallText,
): Fields {
  const { level, macros, groups, cards } = choices;
  const { type, macro = "", proto = "" } = values;
  const half = { isHalf: true };
  const rare = { isRare: true };
  // A file may combine fields that the dialog does not offer together. Saving must not drop them.
  const isSameService = macro === (rule?.macro ?? "") && proto === (rule?.proto ?? "");
  const offers = (name: "dport" | "sport" | "icmp-type", protocols: string[]) =>
    (macro === "" && protocols.includes(proto)) || (isSameService && rule?.[name] !== undefined);
  const types = (["in", "out", "forward", "group"] as const).filter(
    (each) => (each !== "forward" || level !== "guest") && (each !== "group" || groups.length > 0),
  );
  const filter: Fields = [
    { name: "action", label: f.rule.action, kind: "select", options: actionOptions(f), ...half },
    {
      name: "macro",
      label: f.rule.service,
      kind: "select",
      options: [{ value: "", label: f.rule.noMacro }, ...plain(macros.map((each) => each.macro))],
      hint: macros.find((each) => each.macro === macro)?.definition,
    },
    (macro === "" || (macro === rule?.macro && rule.proto !== undefined)) && {
      name: "proto",
      label: f.rule.proto,
      kind: "select",
      options: [{ value: "", label: f.any }, ...plain(PROTOCOLS)],
      ...half,
    },
    offers("dport", WITH_PORTS) && {
      name: "dport",
      label: f.rule.dport,
      hint: f.rule.portHint,
      placeholder: f.any,
      ...half,
    },
    offers("icmp-type", WITH_TYPES) && {
      name: "icmp-type",
      label: f.rule.icmp,
      hint: f.rule.icmpHint,
      placeholder: f.any,
      ...half,
    },
    { name: "source", label: f.rule.source, hint: f.rule.addressHint, placeholder: f.any, list: NAMES_LIST },
    { name: "dest", label: f.rule.dest, placeholder: f.any, list: NAMES_LIST },
    offers("sport", WITH_PORTS) && { name: "sport", label: f.rule.sport, placeholder: f.any, ...rare },
    { name: "log", label: f.rule.log, kind: "check", ...rare },
  ];
  const group: FieldSpec = {
    name: "group",
    label: f.types.group,
    kind: "select",
    options: plain(groups),
    isRequired: true,
    ...half,
  };
  return [
    {
      name: "type",
      label: f.rule.type,
      kind: "select",
      options: types.map((value) => ({ value, label: f.types[value] })),
      ...half,
    },
    ...(type === "group" ? [group] : filter),
    { name: "comment", label: f.comment },
    level === "guest"
      ? {
          name: "iface",
          label: f.rule.card,
          kind: "select",
          options: [{ value: "", label: f.any }, ...plain(cards)],
          ...rare,
        }
      : { name: "iface", label: f.rule.iface, placeholder: f.any, ...rare },
    rule === undefined && {
      name: "place",
      label: f.rule.place,
      kind: "select",
      options: (["last", "first"] as const).map((value) => ({ value, label: f.rule[value] })),
      ...rare,
    },
    { name: "enable", label: f.rule.enable, kind: "check", ...rare },
  ];
}

/** Returns the parameters that make a rule exactly what the dialog shows. `count` is the number of rules. */
export function ruleParameters(shown: Values, rule: Rule | undefined, count: number): Values {
  const { group, place, log, ...fields } = shown;
  const level = log !== "1" ? "" : logs(rule?.log) ? (rule?.log ?? "") : "info";
  const values = { ...fields, action: group ?? fields.action ?? "", log: level };
  const enable = shown.enable === "0" ? "0" : "";
  if (rule === undefined)
    return filled({ ...values, enable, "kvorum-pos": place === "first" ? "0" : String(count) });
  return withDelete({ ...Object.fromEntries(MATCHES.map((name) => [name, ""])), ...values });
}

const POLICIES = { policy_in: "DROP", policy_out: "ACCEPT" };
const DEFAULTS: Record<Level, Values> = {
  cluster: { ...POLICIES, policy_forward: "ACCEPT" },
  host: { ndp: "1", nosmurfs: "1" },
  guest: { ...POLICIES, dhcp: "1", ndp: "1", macfilter: "1" },
};
const LOG_OPTIONS = ["log_level_in", "log_level_out", "log_level_forward"];

/** Returns a file's options with their defaults. Each log level has become a flag. */
export function optionsForm(level: Level, options: object): Values {
  const values = valuesOf(options);
  const flags = LOG_OPTIONS.map((name) => [name, flag(logs(values[name]))] as const);
  return { ...DEFAULTS[level], ...values, ...Object.fromEntries(flags) };
}

export function optionsFields(level: Level, f: FirewallText): Fields {
  type Name = keyof FirewallText["options"];
  const check = (name: Name, isRare = false): FieldSpec => ({
    name,
    label: f.options[name],
    kind: "check",
    isRare,
  });
  const policy = (name: Name): FieldSpec => ({
    name,
    label: f.options[name],
    kind: "select",
    options: actionOptions(f),
    isHalf: true,
  });
  const policies = [policy("policy_in"), policy("policy_out")];
  const logging = [check("log_level_in"), check("log_level_out")];
  if (level === "cluster")
    return [
      ...policies,
      { ...policy("policy_forward"), options: actionOptions(f).slice(0, 2), isRare: true },
      {
        name: "log_ratelimit",
        label: f.options.log_ratelimit,
        placeholder: "enable=1,rate=1/second,burst=5",
        isRare: true,
      },
    ];
  if (level === "guest")
    return [
      ...policies,
      ...logging,
      check("dhcp"),
      check("macfilter"),
      { ...check("ipfilter"), hint: f.ipFilterHint },
      check("ndp", true),
      check("radv", true),
    ];
  return [
    ...logging,
    check("protection_synflood"),
    ...(["log_level_forward", "ndp", "nosmurfs", "tcpflags"] as const).map((name) => check(name, true)),
    { name: "nf_conntrack_max", label: f.options.nf_conntrack_max, kind: "whole", isRare: true },
  ];
}

/** Returns the parameters for the options that the user has changed. */
export function optionsParameters(initial: Values, shown: Values): Values {
  const changes = Object.entries(changed(initial, shown)).map(
    ([name, value]) => [name, LOG_OPTIONS.includes(name) ? (value === "1" ? "info" : "") : value] as const,
  );
  return withDelete(Object.fromEntries(changes));
}
