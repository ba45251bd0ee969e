/** A table with one row for each object, and the row's buttons in the last column. */

import type { AriaAttributes, CSSProperties, ReactNode } from "react";
import { useText } from "../i18n/text";

/** A column's header. It may have a class, such as `kv-wide` for columns that are hidden on phones. */
export interface Header {
  name: string;
  className?: string;
  /** What the header shows instead of its name. */
  content?: ReactNode;
  sort?: AriaAttributes["aria-sort"];
}

export type Column = string | Header;

export const headerOf = <T extends Header>(column: string | T): T | Header =>
  typeof column === "string" ? { name: column } : column;

interface Props {
  columns: readonly Column[];
  /** A class for the table's style. */
  look?: string;
  /** Whether the rows end with a cell of the class `kv-acts`. */
  hasActions?: boolean;
  children: ReactNode;
}

export function Table({ columns, look = "", hasActions = true, children }: Props) {
  const t = useText();
  const headers = columns.map(headerOf);
  const narrowCount = headers.filter(({ className }) => !className?.includes("kv-wide")).length;
  return (
    <div className="kv-scroll">
      <table className={`kv-table ${look}`} style={{ "--kv-columns": narrowCount } as CSSProperties}>
        <thead>
          <tr>
            {headers.map(({ name, className, content, sort }) => (
              <th key={name} scope="col" className={className} aria-sort={sort}>
                {content ?? name}
              </th>
            ))}
            {hasActions && (
              <th scope="col">
                <span className="kv-sr">{t.guest.actions}</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

/** Returns the header for a column that only wide screens show. */
export const wide = (name: string): Header => ({ name, className: "kv-wide" });

/** Returns the header for a column that also fits into half of a wide screen, but not on a phone. */
export const roomy = (name: string): Header => ({ name, className: "kv-roomy" });
