import { expect, test } from "vitest";
import type { GuestStatus, NodeStatus, Rule } from "../api/firewall";
import { enFirewall as f } from "../i18n/enFirewall";
import { optionsForm, optionsParameters, ruleFields, ruleForm, ruleParameters } from "./forms";
import { judgeGuest, judgeNodes, type NodeState } from "./model";

const FILTERED: GuestStatus = {
  state: "running",
  cluster: "on",
  enabled: 1,
  cards: [{ key: "net0", filter: "on" }],
  "outdated-files": [],
};

test.each<[Partial<GuestStatus>, string, string]>([
  [{}, "filtered", "The rules apply to net0."],
  [{ state: "off", cluster: "off" }, "open", "The datacenter's firewall is off."],
  [{ state: "off", cluster: "unconfirmed" }, "open", "wait for your confirmation"],
  [{ state: "off" }, "open", "not loaded on n1"],
  [{ state: "stopped" }, "open", "stopped on n1"],
  [{ state: "failed" }, "unknown", "could not be loaded on n1"],
  [{ enabled: 0 }, "open", "The guest's firewall is off."],
  [{ cards: [] }, "open", "no network card"],
  [{ cards: [{ key: "net0", filter: "no-kernel" }] }, "open", "kernel can't filter net0"],
  [{ cards: [...FILTERED.cards, { key: "net1", filter: "no-bridge" }] }, "partly", "net1 can't be filtered"],
  [{ "outdated-files": ["firewall/100.fw"] }, "filtered", "not the one shown here"],
  [{ "refused-guests": [{ vmid: 100, cause: "full", blocked: 1 }] }, "unknown", "100 has no network"],
  [{ "refused-guests": [{ vmid: 100, cause: "full", blocked: 0 }] }, "unknown", "keeps its earlier rules"],
])("a guest with %j is %s", (status, result, reason) => {
  const judgement = judgeGuest({ ...FILTERED, ...status }, "n1", f);
  expect(judgement.result).toBe(result);
  expect(judgement.sentences.join(" ")).toContain(reason);
});

test.each<[NodeState[], "on" | "off", string, string]>([
  [["running", "running"], "on", "filtered", "in force on n1, n2."],
  [["silent"], "on", "unknown", "no report from n1"],
  [["off", "offline"], "off", "open", "firewall is off"],
  [["off", "failed"], "off", "unknown", "could not be loaded on n2"],
])("the nodes %j with the switch %s are %s", (states, cluster, result, reason) => {
  const reports = states.map((state, index) => ({ node: `n${index + 1}`, state, isEnabled: true }));
  const judgement = judgeNodes(reports, cluster, f);
  expect(judgement.result).toBe(result);
  expect(judgement.sentences.join(" ")).toContain(reason);
});

test("a node that only filters its guests is not filtered", () => {
  const status = { "guests-only": 1 } as NodeStatus;
  expect(judgeNodes([{ node: "n1", state: "running", isEnabled: true, status }], "off", f).result).toBe(
    "open",
  );
});

test("a node whose own switch is off is not filtered", () => {
  expect(judgeNodes([{ node: "n1", state: "running", isEnabled: false }], "on", f).result).toBe("open");
});

function saved(fields: Partial<Rule>, edits: Record<string, string>) {
  const rule = { pos: 0, digest: "", enable: 1, type: "in", action: "DROP", ...fields };
  const values = { ...ruleForm(rule), ...edits };
  const specs = ruleFields(values, rule, { level: "guest", macros: [], groups: ["web"], cards: [] }, f);
  const shown = specs.flatMap((spec) => (spec ? [[spec.name, values[spec.name] ?? ""] as const] : []));
  return ruleParameters(Object.fromEntries(shown), rule, 1);
}

test.each([
  { macro: "DNS", proto: "udp", sport: "53" },
  { proto: "6", dport: "22", log: "crit" },
  { proto: "icmpv6", "icmp-type": "echo-request", iface: "net7" },
  { type: "group", action: "gone" },
])("a new comment keeps the other fields of %j", (fields) => {
  expect(saved(fields, { comment: "why" })).toMatchObject({ ...fields, comment: "why" });
});

test.each<Record<string, string>>([{ macro: "SSH" }, { proto: "gre" }, { type: "group", group: "web" }])(
  "the choice %j removes the ports that the dialog then hides",
  (edits) => expect(saved({ proto: "tcp", dport: "80" }, edits).delete).toContain("dport"),
);

test("only changed options are saved, so a log level from the file stays", () => {
  const initial = optionsForm("guest", { log_level_in: "crit", log_level_out: "info" });
  expect(optionsParameters(initial, { ...initial, macfilter: "0", log_level_out: "0" })).toEqual({
    macfilter: "0",
    delete: "log_level_out",
  });
});
