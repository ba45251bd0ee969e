/**
 * Notices within ten seconds that the page's own node has died. Pure.
 *
 * A dead node closes no connection, and a healthy event stream may be silent for 15 s. So after `QUIET_MS`
 * without a sign of life, the page sends one small request, the probe, with a short deadline.
 */

export const QUIET_MS = 5_000;
export const PROBE_MS = 3_000;
/** The pause between two probes while the node is silent. */
const RETRY_MS = 2_000;

export interface Pulse {
  /** When the node was last heard, or when the last probe failed, in ms. */
  since: number;
  probing: boolean;
  /** Whether the last probe got no answer, and nothing has arrived since. */
  silent: boolean;
}

export type PulseInput = "heard" | "tick" | "unanswered";

export const alive = (now: number): Pulse => ({ since: now, probing: false, silent: false });

/** Returns the next state. The caller sends a probe when `probing` becomes true. */
export function stepPulse(pulse: Pulse, input: PulseInput, now: number): Pulse {
  if (input === "heard") return alive(now);
  if (input === "unanswered") return pulse.probing ? { since: now, probing: false, silent: true } : pulse;
  const isDue = !pulse.probing && now - pulse.since >= (pulse.silent ? RETRY_MS : QUIET_MS);
  return isDue ? { ...pulse, probing: true } : pulse;
}
