import { expect, test } from "vitest";
import { columnOf, topOf, type Graph } from "./model";

test("a missing sample is a gap, and a zero is a value", () => {
  expect(columnOf([{ time: 1 }, { time: 2, cpu: 0 }, { time: 3, cpu: null }], "cpu")).toEqual([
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
