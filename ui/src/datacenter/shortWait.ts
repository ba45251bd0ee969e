/** Tells a wait for the QDevice's vote, or for a node that joins or reboots, from a loss of quorum. */

import { useEffect, useReducer } from "react";
import { useClusterStatus, useConfiguredNodes, useQuorum } from "../api/live";
import { useText } from "../i18n/text";
import { isCounting, readQuorum } from "./quorum";

/** A wait that lasts longer is shown as a loss of quorum. */
const SHORT_WAIT_MS = 20_000;

/** One wait for all parts of the page, also for those that appear during it. */
const wait: { endsAt?: number } = {};

const hasLasted = (): boolean => wait.endsAt !== undefined && performance.now() >= wait.endsAt;

/** Returns the words for the wait, if the cluster is read-only only for a short while. */
export function useShortWait(): { title: string; text: string } | undefined {
  const t = useText();
  const [status, configured, answer] = [useClusterStatus().data, useConfiguredNodes().data, useQuorum().data];
  const quorum = readQuorum(status ?? [], configured ?? [], answer ?? null);
  const [, render] = useReducer((count: number) => count + 1, 0);
  const isSettled = quorum.quorate || quorum.awaited.length > 0;
  useEffect(() => {
    if (isSettled) {
      delete wait.endsAt;
      return;
    }
    wait.endsAt ??= performance.now() + SHORT_WAIT_MS;
    const timer = setTimeout(render, Math.ceil(wait.endsAt - performance.now()) + 10);
    return () => clearTimeout(timer);
  }, [isSettled]);
  const { counting, countingText, waits, waitsText } = t.quorum;
  if (quorum.awaited.length > 0) return { title: waits(quorum.awaited.join(", ")), text: waitsText };
  return isCounting(quorum) && !hasLasted() ? { title: counting, text: countingText } : undefined;
}
