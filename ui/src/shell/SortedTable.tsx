/** A table that the user can sort by a click on a header, and filter. It draws long lists in portions. */

import { useDeferredValue, useState, type ReactNode } from "react";
import { Button } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { filterRows, sortRows, type Value } from "./listing";
import { headerOf, Table, type Column, type Header } from "./Table";

/** A table with fewer rows needs no filter. */
const FILTER_FROM = 8;
const PORTION = 100;
/** These rows fill a screen. They are painted before the rest of the first portion is drawn. */
const FIRST_SCREEN = 25;

type SortedColumn<Row> = readonly [column: Column, value?: (row: Row) => Value];

interface Props<Row> {
  rows: readonly Row[];
  /** Each column with the value that it is sorted by. A column without a value can't be sorted. */
  columns: readonly SortedColumn<Row>[];
  /** More text that the filter searches. */
  keywords?: (row: Row) => string;
  look?: string;
  hasActions?: boolean;
  /** For tables that act on many rows: the header of a first column, and the buttons beside the filter. */
  selection?: (matching: readonly Row[]) => { header: Header; buttons: ReactNode };
  /** Draws the rows that are shown. */
  children: (rows: readonly Row[]) => ReactNode;
}

export function SortedTable<Row>({ rows, columns, keywords, selection, children, ...rest }: Props<Row>) {
  const t = useText();
  const [filter, setFilter] = useState("");
  const [order, setOrder] = useState<{ index: number; descending: boolean }>();
  const [limit, setLimit] = useState(PORTION);
  const drawn = useDeferredValue(limit, FIRST_SCREEN);
  const matching = filterRows(rows, filter, (row) => [
    keywords?.(row),
    ...columns.map(([, value]) => value?.(row)),
  ]);
  const value = order && columns[order.index]?.[1];
  const sorted = value ? sortRows(matching, { value, descending: order.descending }) : matching;
  const headers = columns.map(([column, sortValue], index): Header => {
    const header = headerOf(column);
    if (!sortValue) return header;
    const descending = order?.index === index ? order.descending : undefined;
    return {
      ...header,
      sort: descending === undefined ? undefined : descending ? "descending" : "ascending",
      content: (
        <button
          type="button"
          className="kv-sort"
          onClick={() => setOrder({ index, descending: descending === false })}
        >
          {header.name}
        </button>
      ),
    };
  });
  const selected = selection?.(matching);
  return (
    <>
      {(selected !== undefined || filter !== "" || rows.length >= FILTER_FROM) && (
        <div className="kv-tools">
          <input
            type="search"
            aria-label={t.lists.filter}
            placeholder={t.lists.filter}
            value={filter}
            onChange={({ target }) => setFilter(target.value)}
          />
          <span className="kv-quiet" role="status">
            {filter !== "" && t.lists.matching(matching.length, rows.length)}
          </span>
          {selected?.buttons}
        </div>
      )}
      <Table columns={selected ? [selected.header, ...headers] : headers} {...rest}>
        {children(sorted.slice(0, drawn))}
      </Table>
      {sorted.length > limit && (
        <Button variant="link" onClick={() => setLimit(limit + PORTION)}>
          {t.lists.more(sorted.length - limit)}
        </Button>
      )}
    </>
  );
}
