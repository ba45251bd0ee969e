import { describe, expect, test } from "vitest";
import { applyMembership, applyResources, applyTasks, readChange, type Change } from "./changes";
import type { ClusterStatusRow, Resource, TaskRow } from "./types";

const vm = (vmid: number, overrides: Partial<Resource> = {}): Resource => ({
  id: `qemu/${vmid}`,
  type: "qemu",
  vmid,
  node: "n1",
  status: "stopped",
  ...overrides,
});
const resource = (data: Resource): Change => ({ name: "resource", data });
const removal = (id: string): Change => ({ name: "resource", data: { id, gone: 1 } });
const rows = [vm(100), vm(101)];

describe("rows of resources", () => {
  test("are replaced, added and removed; the last change of a row wins", () => {
    const changes = [
      resource(vm(100, { status: "paused" })),
      resource(vm(100, { status: "running" })),
      removal("qemu/101"),
      resource(vm(102)),
    ];
    expect(applyResources(rows, changes)).toEqual([vm(100, { status: "running" }), vm(102)]);
  });
  test("stay the same array if no change concerns them, so nothing is rendered again", () => {
    expect(applyResources(rows, [{ name: "store", data: { path: "storage.cfg" } }])).toBe(rows);
  });
  test("a row that is added and removed leaves no trace, and applying changes is idempotent", () => {
    expect(applyResources(rows, [resource(vm(103)), removal("qemu/103")])).toEqual(rows);
    const changes = [resource(vm(104)), removal("qemu/100")];
    expect(applyResources(applyResources(rows, changes), changes)).toEqual(applyResources(rows, changes));
  });
});

test("an event for a known task updates its row, and a new task comes first", () => {
  const task = (upid: string, status?: string): TaskRow => ({
    upid,
    node: "n1",
    type: "qmstart",
    user: "root@pam",
    starttime: 1,
    status,
  });
  const updated = applyTasks(
    [task("a")],
    [
      { name: "task", data: task("b") },
      { name: "task", data: task("a", "OK") },
    ],
  );
  expect(updated.map((row) => [row.upid, row.status])).toEqual([
    ["b", undefined],
    ["a", "OK"],
  ]);
});

test("a membership event updates the quorum and which nodes are online", () => {
  const status: ClusterStatusRow[] = [
    { type: "cluster", id: "cluster", name: "home", version: 2, nodes: 2, quorate: 1 },
    { type: "node", id: "node/a", name: "a", nodeid: 1, online: 1 },
    { type: "node", id: "node/b", name: "b", nodeid: 2, online: 1 },
  ];
  const updated = applyMembership(status, [
    { name: "cluster", data: { quorate: 0, online: ["a"], offline: ["b"] } },
  ]);
  expect(updated).toMatchObject([{ quorate: 0 }, { online: 1 }, { online: 0 }]);
});

test("an unknown or invalid event is ignored", () => {
  expect(readChange("resource", '{"id":"node/a","gone":1}')).toEqual(removal("node/a"));
  expect(readChange("hello", "{}")).toBeUndefined();
  expect(readChange("task", "{")).toBeUndefined();
  expect(readChange("task", "null")).toBeUndefined();
});
