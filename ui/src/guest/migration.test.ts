import { expect, test } from "vitest";
import { en } from "../i18n/en";
import { readCluster } from "../tree/model";
import { localDisks, targetsFor } from "./migration";

const GIB = 1024 ** 3;
const node = (name: string, online: 0 | 1) =>
  ({ type: "node", id: `node/${name}`, name, nodeid: 1, online }) as const;
const load = (name: string, mem: number) =>
  ({ id: `node/${name}`, type: "node", node: name, mem: mem * GIB, maxmem: 32 * GIB }) as const;
const cluster = readCluster(
  [node("a", 1), node("b", 1), node("c", 0), node("d", 1)],
  [load("b", 30), load("d", 2), { id: "qemu/100", type: "qemu", vmid: 100, node: "a", status: "running" }],
);
const guest = cluster.guests[0];
if (!guest) throw new Error("the test's cluster has a guest");

test("every other node is a target, the one with most free memory first, offline ones last", () => {
  const targets = targetsFor(guest, cluster.nodes, null, en);
  expect(targets.map(({ name, obstacle }) => [name, obstacle])).toEqual([
    ["d", undefined],
    ["b", undefined],
    ["c", "offline"],
  ]);
});

test("the list keeps its order while the use of memory changes", () => {
  const nodes = cluster.nodes.map((member) => ({
    ...member,
    resource: load(member.name, member.name === "b" ? 1 : 31),
  }));
  expect(targetsFor(guest, nodes, null, en, cluster.nodes).map(({ name }) => name)).toEqual(["d", "b", "c"]);
});

test("a target that the server refuses shows the server's reason", () => {
  const check = {
    allowed_nodes: ["b"],
    not_allowed_nodes: { d: { unavailable_storages: ["tank", "ssd"], obstacles: [] } },
  };
  const targets = targetsFor(guest, cluster.nodes, check, en);
  expect(targets.map(({ name, obstacle }) => [name, obstacle])).toEqual([
    ["b", undefined],
    ["d", "has no storage tank, ssd"],
    ["c", "offline"],
  ]);
});

test.each([
  [true, false],
  [1, 0], // from a node with 0.6
])("a CD drive (%s) does not count as a local disk", (yes, no) => {
  const disk = { volid: "local:1", cdrom: no as boolean, is_unused: no as boolean, size: 1 };
  const drive = { ...disk, volid: "none", cdrom: yes as boolean };
  expect(localDisks({ local_disks: [disk, drive] })).toEqual(["local:1"]);
});
