/** Filters and sorts the rows of a table. Pure. */

/** What a column is sorted by. Texts are also searched by the filter. */
export type Value = string | number | undefined;

export interface Order<Row> {
  value: (row: Row) => Value;
  descending: boolean;
}

export const wordsOf = (text: string): string[] => text.toLowerCase().split(/\s+/).filter(Boolean);

/** Returns the rows whose texts contain every word of `filter`. */
export function filterRows<Row>(
  rows: readonly Row[],
  filter: string,
  valuesOf: (row: Row) => Value[],
): readonly Row[] {
  const words = wordsOf(filter);
  if (words.length === 0) return rows;
  return rows.filter((row) => {
    const text = valuesOf(row)
      .filter((value) => typeof value === "string")
      .join(" ")
      .toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

export const collator = new Intl.Collator("en", { numeric: true });

/** Sorts "n2" before "n10". Rows without a value come last in both directions, and equal rows keep their order. */
export function sortRows<Row>(rows: readonly Row[], { value, descending }: Order<Row>): Row[] {
  return rows.toSorted((first, second) => {
    const [a, b] = [value(first), value(second)];
    if (a === undefined || b === undefined) return Number(a === undefined) - Number(b === undefined);
    const difference =
      typeof a === "number" && typeof b === "number" ? a - b : collator.compare(`${a}`, `${b}`);
    return descending ? -difference : difference;
  });
}
