import { describe, expect, test } from "vitest";
import type { ClusterStatusRow, Resource } from "../api/types";
import {
  sharedStorages,
  storageState,
  DATACENTER_KEY,
  labelOf,
  looksSame,
  readCluster,
  stepOnKey,
  visibleRows,
  type Node,
} from "./model";

const status: ClusterStatusRow[] = [
  { type: "cluster", id: "cluster", name: "home", version: 2, nodes: 2, quorate: 1 },
  { type: "node", id: "node/n10", name: "n10", nodeid: 2, online: 0 },
  { type: "node", id: "node/n2", name: "n2", nodeid: 1, online: 1, local: 1 },
];
const vm = (vmid: number, node: string, overrides: Partial<Resource> = {}): Resource => ({
  id: `qemu/${vmid}`,
  type: "qemu",
  vmid,
  node,
  name: `vm${vmid}`,
  status: "running",
  ...overrides,
});
const cluster = readCluster(status, [
  vm(1000, "n2"),
  vm(100, "n2", { tags: "web;prod" }),
  vm(101, "n10", { status: "stopped", template: 1 }),
  { id: "storage/n2/local", type: "storage", node: "n2", storage: "local", status: "available" },
  { id: "storage/n99/local", type: "storage", node: "n99", storage: "local" },
]);
const keys = (folded: string[] = []) => visibleRows(cluster, new Set(folded)).map((row) => row.key);

describe("the tree", () => {
  test("redraws a guest for each change that it shows, but not for new statistics", () => {
    const rowOf = (overrides: Partial<Resource>) =>
      visibleRows(readCluster(status, [vm(100, "n2", overrides)]), new Set()).filter(
        ({ kind }) => kind === "guest",
      );
    const isSame = (overrides: Partial<Resource>) =>
      rowOf({}).every((before) => rowOf(overrides).every((after) => looksSame(before, after)));
    expect(isSame({ cpu: 0.5, uptime: 7 })).toBe(true);
    const shown: Partial<Resource>[] = [
      { name: "web" },
      { status: "stopped" },
      { lock: "backup" },
      { tags: "prod" },
      { node: "n10" },
    ];
    expect(shown.filter(isSame)).toEqual([]);
  });

  test("lists nodes in natural order, each followed by its guests by id and then its storages", () => {
    expect(keys()).toEqual([
      DATACENTER_KEY,
      "node/n2",
      "guest/100",
      "guest/1000",
      "storage/n2/local",
      "node/n10",
      "guest/101",
    ]);
  });
  test("the membership decides whether a node is online, even if its statistics disagree", () => {
    const withStaleStatistics = readCluster(status, [
      { id: "node/n10", type: "node", node: "n10", status: "online" },
    ]);
    expect(withStaleStatistics.nodes.find((node) => node.name === "n10")?.state).toBe("offline");
  });
  test("an unrecognised state becomes unknown, and a template has its own state", () => {
    expect(cluster.guests.find((guest) => guest.vmid === 101)?.state).toBe("template");
    expect(readCluster(status, [vm(5, "n2", { status: "odd" })]).guests[0]?.state).toBe("unknown");
  });
  test("a guest on a node that is not listed still shows", () => {
    expect(readCluster([], [vm(100, "gone")]).nodes[0]?.guests).toHaveLength(1);
  });
  test("a folded row hides its children", () => {
    expect(keys(["node/n2"])).toEqual([DATACENTER_KEY, "node/n2", "node/n10", "guest/101"]);
    expect(keys([DATACENTER_KEY])).toEqual([DATACENTER_KEY]);
  });
});

describe("arrow keys", () => {
  const rows = visibleRows(cluster, new Set(["node/n10"]));
  test.each([
    ["node/n2", "ArrowDown", { focus: "guest/100" }],
    [DATACENTER_KEY, "ArrowUp", null],
    ["node/n10", "ArrowDown", null],
    ["node/n10", "ArrowRight", { unfold: "node/n10" }],
    ["node/n2", "ArrowRight", { focus: "guest/100" }],
    ["node/n2", "ArrowLeft", { fold: "node/n2" }],
    ["guest/1000", "ArrowLeft", { focus: "node/n2" }],
    ["node/n10", "ArrowLeft", { focus: DATACENTER_KEY }],
    ["guest/100", "End", { focus: "node/n10" }],
    ["guest/100", "a", null],
  ])("%s %s", (focus, key, step) => {
    expect(stepOnKey(rows, focus, key)).toEqual(step);
  });
});

test("a shared storage is listed once, from a node that can use it", () => {
  const storages = ["n2", "n10"].flatMap((node) =>
    ["local", "nas"].map((storage): Resource => ({
      id: `storage/${node}/${storage}`,
      type: "storage",
      node,
      storage,
      status: "available",
      shared: storage === "nas" ? 1 : 0,
    })),
  );
  const rows = visibleRows(readCluster(status, storages), new Set());
  expect(rows.flatMap((row) => (row.kind === "storage" ? [[row.key, row.storage.node]] : []))).toEqual([
    ["storage/n2/local", "n2"],
    ["storage/n10/local", "n10"],
    ["storage/nas", "n2"],
  ]);
});

test("a label does not repeat the id of a guest without a name", () => {
  expect(labelOf({ vmid: 100, name: "web" })).toBe("100 web");
  expect(labelOf({ vmid: 100, name: "VM 100" })).toBe("100");
});

test("an empty name is no name", () => {
  expect(labelOf({ vmid: 100, name: "" })).toBe("100");
});

test("a sleeping node does not hide the fault of a shared storage", () => {
  const node = (isOff: boolean) =>
    ({ storages: [{ name: "nas", available: false, isOff, resource: { shared: 1 } }] }) as Node;
  for (const nodes of [
    [node(false), node(true)],
    [node(true), node(false)],
  ]) {
    expect(sharedStorages({ nodes }).map(storageState)).toEqual(["unknown"]);
  }
});
