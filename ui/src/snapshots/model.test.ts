import { expect, test } from "vitest";
import { isValidName, treeOf } from "./model";

const outline = (rows: Parameters<typeof treeOf>[0]) =>
  treeOf(rows).map(({ row, depth }) => `${depth} ${row.name}`);

test("the current state appears below its parent snapshot", () => {
  const rows = [
    { name: "b", parent: "a", snaptime: 20 },
    { name: "a", snaptime: 10 },
    { name: "c", parent: "a", snaptime: 15 },
    { name: "current", parent: "c" },
  ];
  expect(outline(rows)).toEqual(["0 a", "1 c", "2 current", "1 b"]);
});

test("a snapshot without its parent becomes a root, and a cycle hides only its own snapshots", () => {
  expect(outline([{ name: "a", parent: "gone", snaptime: 1 }, { name: "current" }])).toEqual([
    "0 a",
    "0 current",
  ]);
  expect(outline([{ name: "a", parent: "b" }, { name: "b", parent: "a" }, { name: "current" }])).toEqual([
    "0 current",
  ]);
});

test.each([
  ["before-update", true],
  ["a", false],
  ["1st", false],
  ["current", false],
  ["with blank", false],
  ["x".repeat(41), false],
])("%s: %s", (name, valid) => expect(isValidName(name)).toBe(valid));
