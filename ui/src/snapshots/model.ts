/** Arranges a guest's snapshots as the rows of a tree. The current state appears as a child of its parent snapshot. Pure. */

import type { SnapshotRow } from "../api/guest";

export const NOW = "current";

export interface Branch {
  row: SnapshotRow;
  depth: number;
}

/** Returns the snapshots in tree order, with older siblings first. A snapshot whose parent does not exist becomes a root. */
export function treeOf(rows: readonly SnapshotRow[]): Branch[] {
  const names = new Set(rows.map(({ name }) => name));
  const below = (parent: string | undefined) =>
    rows
      .filter((row) => (row.parent !== undefined && names.has(row.parent) ? row.parent : undefined) === parent)
      .sort((a, b) => age(a) - age(b));
  const seen = new Set<string>();
  const walk = (parent: string | undefined, depth: number): Branch[] =>
    below(parent).flatMap((row) => {
      if (seen.has(row.name)) return [];
      seen.add(row.name);
      return [{ row, depth }, ...walk(row.name, depth + 1)];
    });
  return walk(undefined, 0);
}

/** Returns whether a snapshot name is valid: 2 to 40 letters, digits, `-` or `_`, starting with a letter, and not `current`. */
export function isName(name: string): boolean {
  return /^[A-Za-z][A-Za-z0-9_-]{1,39}$/.test(name) && name !== NOW;
}

/** Returns the time for sorting. The present state comes last. */
function age(row: SnapshotRow): number {
  return row.name === NOW ? Infinity : (row.snaptime ?? 0);
}
