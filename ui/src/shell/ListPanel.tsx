/** A panel that lists objects of one kind, with a button to add one and a menu in each row. */

import { useState, type ReactNode } from "react";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import type { Cluster } from "../tree/model";
import type { Value } from "./listing";
import { Loading } from "./Loading";
import { RowMenu, type RowAction } from "./Menu";
import { Act, Panel } from "./parts";
import { SortedTable } from "./SortedTable";
import { headerOf, type Column } from "./Table";
import { Trouble } from "./Trouble";

/** A column, the value that it is sorted by, and its cell if that shows more than the value. */
export type ListColumn<Row> = readonly [Column, (row: Row) => Value, ((row: Row) => ReactNode)?];

interface Props<Row> {
  title: string;
  /** Says what the objects are for. */
  text?: string;
  empty?: string;
  list: { data: readonly Row[] | undefined; error: Error | null };
  nameOf: (row: Row) => string;
  columns: readonly ListColumn<Row>[];
  add: Omit<RowAction, "name">;
  actions: (row: Row) => readonly (RowAction | false)[];
}

export function ListPanel<Row extends object>({
  title,
  text,
  empty,
  list,
  nameOf,
  columns,
  add,
  actions,
}: Props<Row>) {
  const t = useText();
  const drawRow = (row: Row) => (
    <tr key={nameOf(row)}>
      {columns.map(([column, value, draw = value], index) => {
        const Cell = index === 0 ? "th" : "td";
        return (
          <Cell key={index} scope={index === 0 ? "row" : undefined} className={headerOf(column).className}>
            {draw(row)}
            {index === 0 && <Trouble of={row} />}
          </Cell>
        );
      })}
      <RowMenu name={nameOf(row)} actions={actions(row).filter((action) => action !== false)} />
    </tr>
  );
  return (
    <Panel title={title} aside={<Act name={t.ha.add} refused={add.refused} onClick={add.run} />}>
      {list.error && <ReadFailure error={list.error} />}
      {text && <p className="kv-quiet">{text}</p>}
      {!list.data && !list.error && <Loading />}
      {list.data?.length === 0 && <p className="kv-spaced">{empty}</p>}
      {list.data && list.data.length > 0 && (
        <SortedTable
          rows={list.data}
          look="kv-list"
          columns={columns.map(([column, value]) => [column, value])}
        >
          {(shown) => shown.map(drawRow)}
        </SortedTable>
      )}
    </Panel>
  );
}

/** Holds a view's open dialog. `open` takes the dialog's element. */
export function useDialog() {
  const [dialog, open] = useState<ReactNode>();
  return { dialog, open, close: () => open(undefined) };
}

/** Returns a function that says why a change with this privilege is not possible now, if it is not. */
export function useChangeRefusal({
  quorate,
}: Cluster): (path: string, privilege: string) => string | undefined {
  const t = useText();
  const may = useRights();
  return (path, privilege) => {
    if (!quorate) return t.quorum.actionRefused;
    return may(path, privilege) ? undefined : t.rights.lacks(privilege);
  };
}
