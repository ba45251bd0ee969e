import { describe, expect, test } from "vitest";
import type { HaRow, HaRule } from "../api/ha";
import { en } from "../i18n/en";
import type { Guest, Node } from "../tree/model";
import {
  byPriority,
  outcomeText,
  missingDaemons,
  readHa,
  readSettings,
  riskOf,
  ruleText,
  stateLabel,
  waitReason,
  awaitsConfirmation,
  armedNodes,
  withoutQuorumText,
} from "./model";

const NODES = [
  { name: "n1", state: "online" },
  { name: "n2", state: "online" },
  { name: "n3", state: "offline" },
] as const;
const QUORUM: HaRow = { type: "quorum", node: "n1", status: "OK", quorate: 1 };
const MASTER: HaRow = {
  type: "master",
  node: "n1",
  status: "",
  "kvorum-state": "active",
  timestamp: 9,
};
const DEAD: HaRow = { type: "master", node: "n1", status: "", timestamp: 9 };
const agent = (node: string, state: string): HaRow => ({
  type: "lrm",
  node,
  status: "",
  "kvorum-state": state,
  timestamp: 9,
});
const silent = (node: string): HaRow => ({
  type: "lrm",
  node,
  status: `${node} (unable to read lrm status)`,
});
const ALL = [QUORUM, MASTER, agent("n1", "active"), agent("n2", "idle"), silent("n3")];

const guest = (vmid: number, name: string): Guest => ({
  vmid,
  name,
  type: "qemu",
  node: "n1",
  state: "running",
  lock: undefined,
  resource: { id: `qemu/${vmid}`, type: "qemu" },
});
const GUESTS = [guest(100, "web"), guest(101, "database")];

test("each node's agent has a state, even if the agent does not report", () => {
  const states = (rows: HaRow[]) => readHa(rows, NODES).agents.map(({ state }) => state);
  expect(states(ALL)).toEqual(["active", "idle", "offline"]);
  expect(states([QUORUM, MASTER, agent("n1", "maintenance"), silent("n2")])).toEqual([
    "maintenance",
    "missing",
    "offline",
  ]);
});

test.each<[string, HaRow[], string | undefined]>([
  ["none if they run on all online nodes", ALL, undefined],
  ["all of them", [QUORUM], en.ha.noDaemon],
  ["those of a node", [QUORUM, MASTER, agent("n1", "active"), silent("n2")], en.ha.noAgent("n2")],
  [
    "the master",
    [
      QUORUM,
      DEAD,
      agent("n1", "active"),
      agent("n2", "idle"),
      { type: "service", sid: "vm:100", status: "" },
    ],
    en.ha.noMaster,
  ],
  ["no master before the first guest", [QUORUM, agent("n1", "idle"), agent("n2", "idle")], undefined],
  ["all, though there was a master once", [QUORUM, DEAD, silent("n1"), silent("n2")], en.ha.noDaemon],
])("missing daemons: %s", (_, rows, sentence) => {
  expect(missingDaemons(readHa(rows, NODES), en)).toBe(sentence);
});

describe("what a guest waits for", () => {
  const { waits } = en.ha;
  const DISARMED: HaRow = { type: "fencing", node: "n1", status: "", "armed-state": "disarmed" };
  test.each<[string, string, HaRow[], string | undefined]>([
    ["started", "n1", ALL, undefined],
    ["started", "n1", [{ ...QUORUM, quorate: 0 }], undefined],
    ["queued", "n1", ALL, waits.turn],
    ["queued", "n1", [QUORUM], waits.master],
    ["starting", "n1", ALL, waits.task],
    ["starting", "n3", ALL, waits.agent("n3")],
    ["starting", "n1", [...ALL, DISARMED], waits.armed],
    ["migrate", "n1", [{ ...QUORUM, quorate: 0 }, MASTER], waits.quorum],
    ["fence", "n3", ALL, waits.fence("n3")],
    ["recovery", "n3", ALL, waits.recovery],
    ["freeze", "n1", ALL, waits.agent("n1")],
    ["error", "n1", ALL, waits.error],
  ])("%s on %s", (state, node, rows, sentence) => {
    const ha = readHa([...rows, { type: "service", sid: "vm:100", node, state, status: "" }], NODES);
    expect(ha.managed.map((managed) => waitReason(managed, ha, en))).toEqual([sentence]);
  });

  test.each([
    [{ silent: 4, left: 8 }, "n3, last seen 6s ago; starts elsewhere in 6s"],
    [{ silent: 14, left: 1 }, "n3, last seen 16s ago; starts elsewhere in 0s"],
    [{ silent: 3 }, "n3, last seen 5s ago"],
    [{ silent: 3, unprotected: 1 as const }, en.ha.waits.unprotected("n3")],
  ])("a lost node: %j", (fencing, sentence) => {
    const row: HaRow = {
      type: "service",
      sid: "vm:100",
      node: "n3",
      state: "fence",
      status: "",
      "kvorum-fencing": fencing,
    };
    const ha = readHa([...ALL, row], NODES);
    expect(ha.managed.map((managed) => waitReason(managed, ha, en, 2))).toEqual([sentence]);
  });

  test.each([
    ["started", { cause: "away" }, "n3 to return, or else for HA to take over"],
    ["started", { cause: "retry", left: 9 }, "another try to move it, in 7s"],
    ["started", { cause: "retry", left: 1 }, "another try to move it, in 0s"],
    ["recovery", { cause: "replica" }, en.ha.waits.causes.replica],
    ["recovery", { cause: "one of a later version" }, en.ha.waits.recovery],
    ["freeze", { cause: "agent" }, en.ha.waits.agent("n3")],
    ["error", { cause: "error" }, en.ha.waits.error],
  ])("%s, as the master says: %j", (state, reported, sentence) => {
    const row: HaRow = {
      type: "service",
      sid: "vm:100",
      node: "n3",
      state,
      status: "",
      "kvorum-waits": reported,
    };
    const ha = readHa([...ALL, row], NODES);
    expect(ha.managed.map((managed) => waitReason(managed, ha, en, 2))).toEqual([sentence]);
    const withoutQuorum = ha.managed.map((managed) => waitReason(managed, { ...ha, quorate: false }, en));
    expect(withoutQuorum).not.toContain(en.ha.waits.causes.replica);
  });
});

test.each<[string, string, Partial<HaRow>, boolean]>([
  ["frozen", "n3", {}, true],
  ["frozen", "n1", {}, false],
  ["lost", "n3", { "kvorum-fencing": { silent: 3 } }, false],
  ["lost", "n3", { "kvorum-fencing": { silent: 3, unprotected: 1 } }, true],
])("whether a guest that is %s on %s waits for a confirmation: %j", (condition, node, fields, expected) => {
  const row: HaRow = {
    type: "service",
    sid: "vm:100",
    node,
    state: condition === "frozen" ? "freeze" : "fence",
    status: "",
    ...fields,
  };
  const ha = readHa([...ALL, row], NODES);
  expect(ha.managed.map((managed) => awaitsConfirmation(managed, ha))).toEqual([expected]);
});

test.each<[string, Partial<HaRow>, string | undefined]>([
  ["nothing", {}, undefined],
  ["no room", { "kvorum-lacks": "memory" }, en.ha.risks.room],
  ["no bridge", { "kvorum-lacks": "fit" }, en.ha.risks.other(en.ha.outlook.causes.fit)],
  ["no allowed node", { "kvorum-lacks": "rules" }, en.ha.risks.other(en.ha.outlook.causes.rules)],
  ["no replica", { "kvorum-lacks": "replica" }, en.ha.risks.replica],
  [
    "a failover that loses nothing",
    { "kvorum-failover": { node: "n3", point: 1, lost: 0 } },
    en.ha.risks.losslessFailover("n3"),
  ],
  [
    "a failover",
    { "kvorum-lacks": "replica", "kvorum-failover": { node: "n3", point: 1, lost: 12.4 } },
    en.ha.risks.failover("n3", "12s"),
  ],
])("what threatens a guest: %s", (_, reported, sentence) => {
  const ha = readHa(
    [...ALL, { type: "service", sid: "vm:100", node: "n1", state: "started", status: "", ...reported }],
    NODES,
  );
  expect(ha.managed.map((managed) => riskOf(managed, en))).toEqual([sentence]);
});

test("nodes of a rule are grouped by priority", () => {
  expect(byPriority("n1:2,n2,n3:2,n4:10")).toEqual([["n4"], ["n1", "n3"], ["n2"]]);
  expect(byPriority(undefined)).toEqual([]);
});

test.each<[Partial<HaRule>, string]>([
  [{ type: "node-affinity", nodes: "n1:2,n2:1,n3:1" }, "100 web, vm:7: preferably on n1, else n2 or n3"],
  [
    { type: "node-affinity", nodes: "n1,n2", strict: 1, affinity: "negative" },
    "100 web, vm:7: never on n1 or n2",
  ],
  [{ type: "node-affinity", nodes: "n1,n2", strict: 1 }, "100 web, vm:7: only on n1 or n2"],
  [{ type: "resource-affinity", affinity: "positive" }, "100 web, vm:7: always on the same node"],
  [{ type: "resource-affinity", affinity: "negative" }, "100 web, vm:7: never on the same node"],
])("the rule %j in words", (rule, sentence) => {
  expect(ruleText({ rule: "r", type: "node-affinity", resources: "vm:100,vm:7", ...rule }, GUESTS, en)).toBe(
    sentence,
  );
});

test("settings that are not configured have the server's defaults", () => {
  const row = { sid: "vm:100", state: "enabled" };
  expect(readSettings(row, row.state)).toEqual({
    sid: "vm:100",
    request: "started",
    maxRestart: 1,
    maxRelocate: 1,
    comment: "",
  });
});

test("a state without a translation is shown unchanged", () => {
  expect(stateLabel("freeze", en)).toBe("frozen");
  expect(stateLabel("toString", en)).toBe("toString");
});

test("a guest's outcome is shown with its cause", () => {
  expect(outcomeText({ vmid: 100, target: "n2" }, en)).toBe("starts on n2");
  expect(outcomeText({ vmid: 100, target: "n2", cause: "memory" }, en)).toBe(
    "starts on n2: no other node has enough free memory",
  );
  expect(outcomeText({ vmid: 100, cause: "news" }, en)).toBe("stays off: news");
});

test("without quorum, a node is said to pause its HA guests, or to restart with all its guests", () => {
  const guests = [
    { type: "qemu", vmid: 100, name: "web", state: "running", resource: { hastate: "started" } },
    { type: "qemu", vmid: 101, name: "db", state: "running", resource: {} },
  ];
  const nodes = [{ name: "n1", state: "online", guests } as unknown as Node];
  const lrm: HaRow = { type: "lrm", node: "n1", status: "", timestamp: 1, "kvorum-watchdog": "active" };
  const text = (rows?: HaRow[]) => withoutQuorumText(armedNodes(rows, nodes), en);
  expect(text([{ ...lrm, "kvorum-pauses": 1 }])).toContain(
    "pauses its guests on n1: 100 web. Guests outside",
  );
  expect(text([lrm])).toContain("restarts n1, and its VMs stop: 100 web, 101 db.");
  expect(text()).toContain("restarts a node that can't pause");
});

test("a guest that HA has paused waits for quorum", () => {
  const row: HaRow = { type: "service", sid: "vm:100", node: "n1", status: "", state: "started" };
  const ha = readHa([{ ...row, "kvorum-paused": 1 }], NODES);
  expect(ha.managed.map((each) => [each.state, waitReason(each, ha, en)])).toEqual([
    ["paused", en.ha.waits.quorum],
  ]);
});
