/**
 * Holds back the events that only bring new statistics, so that the page draws many of them at once.
 * A large cluster sends such events all the time, and each drawing passes over all guests.
 */

import type { Change } from "./changes";
import type { Resource } from "./types";

const FIGURES = new Set([
  "cpu",
  "mem",
  "memhost",
  "disk",
  "uptime",
  "netin",
  "netout",
  "diskread",
  "diskwrite",
]);

export class HeldFigures {
  private held = new Map<string, Resource>();

  get isEmpty(): boolean {
    return this.held.size === 0;
  }

  /** Keeps the changes that differ from the shown `rows` only in statistics. Returns all other changes. */
  sift(rows: readonly Resource[], changes: readonly Change[]): Change[] {
    const shown = new Map(rows.map((row) => [row.id, row]));
    return changes.filter((change) => {
      if (change.name !== "resource") return true;
      const { data } = change;
      if (!("gone" in data) && differsOnlyInFigures(shown.get(data.id), data)) {
        this.held.set(data.id, data);
        return false;
      }
      // A later change of this row must not be held either, because it may undo this one.
      shown.delete(data.id);
      this.held.delete(data.id);
      return true;
    });
  }

  /** Returns `rows` with the held statistics. A row that a request has changed meanwhile stays as it is. */
  release(rows: readonly Resource[]): Resource[] {
    const { held } = this;
    this.held = new Map();
    return rows.map((row) => {
      const update = held.get(row.id);
      return update && differsOnlyInFigures(row, update) ? update : row;
    });
  }
}

function differsOnlyInFigures(shown: Resource | undefined, row: Resource): boolean {
  if (shown === undefined) return false;
  const keys = Object.keys(row) as (keyof Resource)[];
  return (
    keys.length === Object.keys(shown).length &&
    keys.every((key) => (FIGURES.has(key) ? key in shown : shown[key] === row[key]))
  );
}
