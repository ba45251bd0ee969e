import { expect, test } from "vitest";
import { columnOf, topOf, type Graph, outlineOf, sharesOf } from "./model";

test("a missing sample is a gap, and a zero is a value", () => {
  expect(columnOf([{ time: 1 }, { time: 2, cpu: 0 }, { time: 3, cpu: undefined }], "cpu")).toEqual([
    null,
    0,
    null,
  ]);
});

test.each<[Graph["unit"], number, number | undefined, number]>([
  ["share", 0, undefined, 0.04],
  ["share", 0.41, undefined, 1],
  ["share", 1.1, undefined, 1.1],
  ["rate", 0, undefined, 4096],
  ["rate", 5000, undefined, 8192],
  ["bytes", 10, 30, 30],
  ["bytes", 40, 30, 40],
])("the axis for %s with the peak %d and the capacity %s ends at %d", (unit, mem, maxmem, top) => {
  const graph: Graph = { title: "memory", unit, lines: ["mem"], capacity: "maxmem" };
  expect(topOf(graph, [{ time: 1, mem, maxmem }])).toBe(top);
});

test("a gap interrupts the outline of the day, and a share needs its capacity", () => {
  const samples = [
    { time: 0, used: 1, total: 2 },
    { time: 1, used: 1 },
    { time: 2, used: 0, total: 2 },
  ];
  expect(outlineOf(sharesOf(samples, "used", "total"))).toBe("M0 100V50h1V100ZM2 100V96h1V100Z");
});
