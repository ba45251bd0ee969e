/** Defines the graphs of guests, nodes and storages, and scales their axes. Pure. */

import type { Column, Sample } from "../api/samples";
import type { Dictionary } from "../i18n/en";

export type Unit = "share" | "bytes" | "rate";

export interface Graph {
  title: keyof Dictionary["graphs"]["titles"];
  unit: Unit;
  /** The columns of the samples that are drawn. */
  lines: readonly (keyof Dictionary["graphs"]["lines"])[];
  /** The column with the capacity, which is the top of the axis. */
  capacity?: Column;
}

const NETWORK: Graph = { title: "network", unit: "rate", lines: ["netin", "netout"] };

export const GRAPHS: Record<"guest" | "node" | "storage", readonly Graph[]> = {
  guest: [
    { title: "cpu", unit: "share", lines: ["cpu"] },
    { title: "memory", unit: "bytes", lines: ["mem"], capacity: "maxmem" },
    NETWORK,
    { title: "disks", unit: "rate", lines: ["diskread", "diskwrite"] },
  ],
  node: [
    { title: "cpu", unit: "share", lines: ["cpu", "iowait"] },
    { title: "memory", unit: "bytes", lines: ["memused"], capacity: "memtotal" },
    NETWORK,
    { title: "root", unit: "bytes", lines: ["rootused"], capacity: "roottotal" },
  ],
  storage: [{ title: "space", unit: "bytes", lines: ["used"], capacity: "total" }],
};

/** Returns one column. A gap stays a gap, because a zero would claim a measurement. */
export const columnOf = (samples: readonly Sample[], key: Column): (number | null)[] =>
  samples.map((sample) => sample[key] ?? null);

/** Returns the top of a graph's axis: its capacity, or else a value above all samples with round quarters. */
export function topOf({ unit, lines, capacity }: Graph, samples: readonly Sample[]): number {
  const highest = (key: Column) => Math.max(0, ...columnOf(samples, key).map((value) => value ?? 0));
  const peak = Math.max(...lines.map(highest));
  if (capacity !== undefined && highest(capacity) > 0) return Math.max(peak, highest(capacity));
  if (unit === "share") return [0.04, 0.2, 0.4, 1].find((top) => top >= peak) ?? peak;
  return 2 ** Math.max(12, Math.ceil(Math.log2(peak)));
}

/** Returns one column as shares of the column `capacity`, from 0 to 1. A gap stays a gap. */
export function sharesOf(samples: readonly Sample[], key: Column, capacity?: Column): (number | null)[] {
  return samples.map((sample) => {
    const [value, total] = [sample[key], capacity === undefined ? 1 : sample[capacity]];
    return typeof value === "number" && total ? Math.min(1, value / total) : null;
  });
}

/** Returns the SVG path of the area below some shares. Each share is 1 wide, and the full height is 100. */
export function outlineOf(shares: readonly (number | null)[]): string {
  const pieces = shares.map((share, index) => {
    if (share === null) return "";
    const start = (shares[index - 1] ?? null) === null ? `M${index} 100` : "";
    const end = (shares[index + 1] ?? null) === null ? "V100Z" : "";
    // An idle node keeps a thin line, which tells it from a gap.
    return `${start}V${Math.min(96, Math.round(100 - share * 100))}h1${end}`;
  });
  return pieces.join("");
}
