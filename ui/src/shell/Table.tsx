/** A table with one row for each object, and the row's buttons in the last column. */

import type { CSSProperties, ReactNode } from "react";
import { useText } from "../i18n/text";

/** A column's header. It may have a class, such as `kv-wide` for columns that are hidden on phones. */
export type Column = string | { name: string; className: string };

interface Props {
  columns: readonly Column[];
  /** A class for the table's style. */
  look?: string;
  /** The rows. The last cell of each has the class `kv-acts`. */
  children: ReactNode;
}

export function Table({ columns, look = "", children }: Props) {
  const t = useText();
  const narrowCount = columns.filter(
    (column) => typeof column === "string" || !column.className.includes("kv-wide"),
  ).length;
  return (
    <div className="kv-scroll">
      <table className={`kv-table ${look}`} style={{ "--kv-columns": narrowCount } as CSSProperties}>
        <thead>
          <tr>
            {columns.map((column) => {
              const { name, className } =
                typeof column === "string" ? { name: column, className: undefined } : column;
              return (
                <th key={name} scope="col" className={className}>
                  {name}
                </th>
              );
            })}
            <th scope="col">
              <span className="kv-sr">{t.guest.actions}</span>
            </th>
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

/** Returns the header for a column that only wide screens show. */
export const wide = (name: string): Column => ({ name, className: "kv-wide" });
