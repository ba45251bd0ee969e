/**
 * Arranges a guest's snapshots as the rows of a tree.
 * The current state appears as a child of its parent snapshot. Pure.
 */

import type { SnapshotRow } from "../api/guest";

export const CURRENT = "current";

export interface Branch {
  row: SnapshotRow;
  depth: number;
}

/**
 * Returns the snapshots in tree order, with older siblings first.
 * A snapshot whose parent does not exist becomes a root.
 */
export function treeOf(rows: readonly SnapshotRow[]): Branch[] {
  const names = new Set(rows.map(({ name }) => name));
  const childrenOf = (parent: string | undefined) =>
    rows
      .filter(
        (row) => (row.parent !== undefined && names.has(row.parent) ? row.parent : undefined) === parent,
      )
      .sort((a, b) => sortTime(a) - sortTime(b));
  const seen = new Set<string>();
  const walk = (parent: string | undefined, depth: number): Branch[] =>
    childrenOf(parent).flatMap((row) => {
      if (seen.has(row.name)) return [];
      seen.add(row.name);
      return [{ row, depth }, ...walk(row.name, depth + 1)];
    });
  return walk(undefined, 0);
}

/**
 * Returns whether a snapshot name is valid: 2 to 40 letters, digits, `-` or `_`, starting with a letter, and
 * not `current`.
 */
export function isValidName(name: string): boolean {
  return /^[A-Za-z][A-Za-z0-9_-]{1,39}$/.test(name) && name !== CURRENT;
}

/** Returns the time for sorting. The present state comes last. */
function sortTime(row: SnapshotRow): number {
  return row.name === CURRENT ? Infinity : (row.snaptime ?? 0);
}
