import { expect, test } from "vitest";
import type { Change } from "./changes";
import { HeldFigures } from "./figures";
import type { Resource } from "./types";

const vm = (more: Partial<Resource> = {}): Resource => ({
  id: "qemu/100",
  type: "qemu",
  status: "running",
  cpu: 0,
  ...more,
});
const changes = (...rows: Resource[]): Change[] => rows.map((data) => ({ name: "resource", data }));

test("new statistics wait, and the newest are released once", () => {
  const held = new HeldFigures();
  expect(held.sift([vm()], changes(vm({ cpu: 0.1 }), vm({ cpu: 0.2 })))).toEqual([]);
  expect(held.release([vm()])).toEqual([vm({ cpu: 0.2 })]);
  expect(held.isEmpty).toBe(true);
});

test.each<[string, Resource[], Change[]]>([
  ["a new state", [vm()], changes(vm({ status: "stopped" }))],
  ["a new lock", [vm()], changes(vm({ lock: "backup" }))],
  ["the end of a lock", [vm({ lock: "backup" })], changes(vm())],
  ["a new guest", [], changes(vm())],
  ["a stop and a start", [vm()], changes(vm({ status: "stopped" }), vm())],
  ["a removal", [vm()], [{ name: "resource", data: { id: "qemu/100", gone: 1 } }]],
  ["another event", [vm()], [{ name: "store", data: { path: "user.cfg" } }]],
])("%s does not wait", (_, rows, events) => {
  expect(new HeldFigures().sift(rows, events)).toEqual(events);
});

test("held statistics never bring an old state back", () => {
  const held = new HeldFigures();
  held.sift([vm()], changes(vm({ cpu: 0.1 })));
  expect(held.release([vm({ status: "stopped" })])).toEqual([vm({ status: "stopped" })]);
});
