/** The state of each member's links and clock, from the reports of all nodes. Pure. */

import type { LinksAnswer } from "../api/types";

/** Packet loss is shown from this percentage upwards. The server uses the same threshold for its warning. */
const LOSS_PERCENT = 5;

export interface LinkState {
  /** The nodes that this node can't reach over the link. */
  down: string[];
  /** The longest round trip time of all connections, in milliseconds. */
  latencyMs: number | undefined;
  /** The highest packet loss of all connections, in percent; undefined if it is below `LOSS_PERCENT`. */
  lossPercent: number | undefined;
}

/**
 * Returns the state of one link of a node, from the reports of both ends.
 * Returns undefined if there is no report.
 *
 * A connection counts as down if the server warns of it, or if it leads to a `lost` node. It is also missing
 * to a node that sleeps, joins or has just returned, but that is no fault.
 */
export function linkState(
  answer: LinksAnswer | null,
  node: string,
  link: number,
  lost: readonly string[],
): LinkState | undefined {
  const warnings = (answer?.warnings ?? []).filter((each) => each.kind === "link-down" && each.link === link);
  const isFault = (...ends: string[]) =>
    ends.some((end) => lost.includes(end)) ||
    warnings.some(({ nodes }) => ends.every((end) => nodes.includes(end)));
  const rows = (answer?.links ?? []).filter(
    (row) =>
      row.link === link &&
      (row.node === node || row.to === node) &&
      (row.connected || isFault(row.node, row.to)),
  );
  if (rows.length === 0) return undefined;
  const down = rows.filter((row) => !row.connected).map((row) => (row.node === node ? row.to : row.node));
  const up = rows.filter((row) => row.connected);
  const loss = Math.max(0, ...up.map((row) => row.loss_percent ?? 0));
  return {
    down: [...new Set(down)].sort(),
    latencyMs: up.length > 0 ? Math.max(...up.map((row) => row.latency_us)) / 1000 : undefined,
    lossPercent: loss >= LOSS_PERCENT ? loss : undefined,
  };
}

/**
 * Returns how many milliseconds a node's clock is ahead of the local clock.
 * The most precise measurement is used.
 */
export function clockAhead(answer: LinksAnswer | null, local: string, node: string): number | undefined {
  const rows = (answer?.clocks ?? [])
    .filter((row) => (row.node === local && row.to === node) || (row.node === node && row.to === local))
    .sort((a, b) => a.unsure_ms - b.unsure_ms);
  const best = rows[0];
  if (best === undefined) return undefined;
  return best.node === local ? best.ahead_ms : -best.ahead_ms;
}
