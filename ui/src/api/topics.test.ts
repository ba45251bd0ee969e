import { expect, test } from "vitest";
import type { Change } from "./changes";
import { on, topicsOf } from "./topics";
import { type Topic } from "./topics";
import type { Resource, TaskRow } from "./types";

const VM: Resource = { id: "qemu/100", type: "qemu", vmid: 100, node: "n1", status: "stopped" };
const NODE: Resource = {
  id: "node/n1",
  type: "node",
  node: "n1",
  status: "online",
  "kvorum-state": "online",
};
const STORAGE: Resource = { id: "storage/n1/nas", type: "storage", node: "n1", status: "available" };
const TASK: TaskRow = { upid: "a", node: "n1", type: "vzdump", user: "root@pam", starttime: 1 };
const rows = [VM, NODE, STORAGE];

const row = (old: Resource, changed: Partial<Resource>): Change => ({
  name: "resource",
  data: { ...old, ...changed },
});
const file = (path: string): Change => ({ name: "store", data: { path } });

test.each<[string, Change, Topic[]]>([
  ["a guest's load", row(VM, { cpu: 0.5, mem: 9 }), []],
  ["a guest's new status", row(VM, { status: "running" }), [on.guestState(100)]],
  ["a guest's new node", row(VM, { node: "n2" }), [on.guestState(100)]],
  ["a guest's new state under HA", row(VM, { hastate: "started" }), [on.guestState(100)]],
  ["a guest's file", file("nodes/n2/qemu-server/100.conf"), [on.guestFile(100), on.anyGuestFile]],
  ["a node's load", row(NODE, { cpu: 0.5 }), []],
  ["a node's reboot", row(NODE, { "kvorum-state": "rebooting" }), [on.members]],
  ["a node's removal", { name: "resource", data: { id: NODE.id, gone: 1 } }, [on.members]],
  ["a storage's usage", row(STORAGE, { disk: 9 }), []],
  ["a storage's failure", row(STORAGE, { status: "unknown" }), [on.storages]],
  ["a file", file("jobs.cfg"), [on.file("jobs.cfg")]],
  ["a file in folders", file("ha/fence/n1"), ["ha/fence/n1", "ha/", "ha/fence/"].map(on.file)],
  ["the membership", { name: "cluster", data: { quorate: 1, online: [], offline: [] } }, [on.members]],
  ["the QDevice's vote", { name: "votes", data: {} }, [on.votes]],
  ["the problems", { name: "problems", data: {} }, [on.problems]],
  ["a task's start", { name: "task", data: TASK }, []],
  ["a task's end", { name: "task", data: { ...TASK, endtime: 2 } }, [on.taskEnd]],
])("the topics of %s", (_, change, topics) => {
  expect([...topicsOf(rows, [change, change])]).toEqual(topics);
});

test("a guest's state is outdated even if the list of resources had the change before the event", () => {
  expect([...topicsOf(rows, [row(VM, {})], () => "stopped")]).toEqual([]);
  expect([...topicsOf(rows, [row(VM, {})], () => "running")]).toEqual([on.guestState(100)]);
});
