import { expect, test } from "vitest";
import type { Resource } from "../api/types";
import { readCluster } from "../tree/model";
import { totalsOf } from "./totals";

const node = (name: string, cpu: number, maxcpu: number): Resource => ({
  id: `node/${name}`,
  type: "node",
  node: name,
  cpu,
  maxcpu,
  mem: 10,
  maxmem: 40,
});
const storage = (name: string, on: string, more: Partial<Resource> = {}): Resource => ({
  id: `storage/${on}/${name}`,
  type: "storage",
  node: on,
  storage: name,
  status: "available",
  content: "iso,images",
  disk: 1,
  maxdisk: 10,
  ...more,
});
const vm = (vmid: number, on: string, more: Partial<Resource> = {}): Resource => ({
  id: `qemu/${vmid}`,
  type: "qemu",
  vmid,
  node: on,
  status: "running",
  ...more,
});

test("the totals leave out templates, dead nodes and backups' storages, and count a shared storage once", () => {
  const names = ["n1", "n2", "dead"];
  const cluster = readCluster(
    names.map((name) => ({
      type: "node",
      id: `node/${name}`,
      name,
      nodeid: 1,
      online: name === "dead" ? 0 : 1,
    })),
    [
      ...[node("n1", 1, 2), node("n2", 0.5, 8), node("dead", 1, 64)],
      ...names.flatMap((name) => [storage("local", name), storage("nas", name, { shared: 1, maxdisk: 100 })]),
      storage("backups", "n1", { content: "backup" }),
      storage("usb", "n1", { status: "unknown" }),
      ...[
        vm(100, "n1"),
        vm(101, "n1", { status: "stopped" }),
        vm(102, "dead"),
        vm(999_996_064, "n1"), // a restore test
        vm(103, "n2", { template: 1 }),
      ],
    ],
  );
  expect(totalsOf(cluster)).toEqual({
    guests: { used: 1, total: 3 },
    nodes: { used: 2, total: 3 },
    cpus: { used: 6, total: 10 },
    memory: { used: 20, total: 80 },
    storage: { used: 3, total: 120 },
  });
});
