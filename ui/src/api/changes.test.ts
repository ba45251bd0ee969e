import { describe, expect, test } from "vitest";
import { applyMembership, applyResources, applyTasks, staleKeys, readChange, type Change } from "./changes";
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

const CLUSTER = [
  ["status"],
  ["quorum"],
  ["votes"],
  ["migrate"],
  ["join"],
  ["device"],
  ["forecast"],
  ["problems"],
  ["ha"],
  ["verdicts"],
  ["networks"],
];

describe("the data that a change makes stale", () => {
  test.each<[string, Change, unknown]>([
    ["load alone: nothing", resource(vm(100, { cpu: 0.5, mem: 9 })), []],
    [
      "a new state",
      resource(vm(100, { status: "running" })),
      [
        ["guest", 100],
        ["migrate", 100],
      ],
    ],
    [
      "a new node",
      resource(vm(100, { node: "n2" })),
      [
        ["guest", 100],
        ["migrate", 100],
      ],
    ],
    [
      "a guest's file",
      { name: "store", data: { path: "nodes/n2/qemu-server/100.conf" } },
      [
        ["config", 100],
        ["pending", 100],
        ["snapshots", 100],
        ["timeline", 100],
        ["guest", 100],
        ["migrate", 100],
        ["cloudinit", 100],
        ["networks"],
      ],
    ],
    ["a new gateway", { name: "store", data: { path: "sdn/gateways.json" } }, [["networks"]]],
    ["a new network", { name: "store", data: { path: "sdn/.running-config" } }, [["networks"], ["bridges"]]],
    [
      "a new state under HA",
      resource(vm(100, { hastate: "started" })),
      [
        ["guest", 100],
        ["migrate", 100],
      ],
    ],
    ["a file of HA", { name: "store", data: { path: "ha/manager_status" } }, [["ha"]]],
    ["the cluster's file", { name: "store", data: { path: "corosync.conf" } }, CLUSTER],
    [
      "a page's certificate",
      { name: "store", data: { path: "nodes/n2/former-ssl.pem" } },
      [["certificate", "n2"], ["join"]],
    ],
    [
      "the storages' file",
      { name: "store", data: { path: "storage.cfg" } },
      [["storage entries"], ["storages"]],
    ],
    [
      "the jobs' file",
      { name: "store", data: { path: "jobs.cfg" } },
      [["backup jobs"], ["snapshot jobs"], ["realm-sync"]],
    ],
    ["the replication jobs' file", { name: "store", data: { path: "replication.cfg" } }, [["replication"]]],
    ["the notifications' file", { name: "store", data: { path: "notifications.cfg" } }, [["notifications"]]],
    [
      "the users' file",
      { name: "store", data: { path: "user.cfg" } },
      [["account"], ["rights"], ["pools"], ["access"]],
    ],
    ["any other file: nothing", { name: "store", data: { path: "vzdump.cron" } }, []],
    ["the membership", { name: "cluster", data: { quorate: 1, online: [], offline: [] } }, CLUSTER],
  ])("%s", (_, change, stale) => {
    expect(staleKeys(rows, [change])).toEqual(stale);
  });
  test("includes a guest's status even if the list of resources had the change before the event", () => {
    const stopped = resource(vm(100));
    expect(staleKeys(rows, [stopped], () => "stopped")).toEqual([]);
    expect(staleKeys(rows, [stopped], () => "running")).toEqual([
      ["guest", 100],
      ["migrate", 100],
    ]);
  });
  test("is listed once, even if several changes make it stale", () => {
    const change: Change = { name: "store", data: { path: "corosync.conf" } };
    expect(staleKeys(rows, [change, change])).toHaveLength(CLUSTER.length);
  });
});

test("an unknown or invalid event is ignored", () => {
  expect(readChange("resource", '{"id":"node/a","gone":1}')).toEqual(removal("node/a"));
  expect(readChange("hello", "{}")).toBeUndefined();
  expect(readChange("task", "{")).toBeUndefined();
  expect(readChange("task", "null")).toBeUndefined();
});

test("the end of a task makes the lists stale that the task may have changed", () => {
  const ended: TaskRow = {
    upid: "a",
    node: "n1",
    type: "vzdump",
    user: "root@pam",
    starttime: 1,
    endtime: 2,
    status: "OK",
  };
  expect(staleKeys([], [{ name: "task", data: ended }])).toContainEqual(["backups"]);
});
