import { expect, test } from "vitest";
import { filterRows, sortRows, type Value } from "./listing";

const sorted = (values: Value[], descending: boolean) =>
  sortRows(
    values.map((value) => ({ value })),
    { value: (row) => row.value, descending },
  ).map(({ value }) => value);

test("numbers in texts are sorted by their size, and missing values come last", () => {
  expect(sorted(["n10", undefined, "n2"], false)).toEqual(["n2", "n10", undefined]);
  expect(sorted([0.25, undefined, 0.3, 0], true)).toEqual([0.3, 0.25, 0, undefined]);
});

test("every word must be in some text of a row, and numbers don't count", () => {
  const rows = [
    ["Web", "n1", 2],
    ["web", "n2", 1],
    ["mail", "n2", 1],
  ];
  expect(filterRows(rows, " WEB 2", (row) => row)).toEqual([rows[1]]);
  expect(filterRows(rows, " ", (row) => row)).toEqual(rows);
});
