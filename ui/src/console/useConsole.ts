/** Manages a console's connection: opens it, remembers why it ended, and reconnects on request. */

import { useCallback, useEffect, useRef, useState } from "react";
import type { Explained } from "../api/client";

export type State = { kind: "opening" } | { kind: "open" } | { kind: "ended"; reason: Explained };

export interface Session {
  close: () => void;
}

/**
 * A function that opens a console in `screen`.
 * It calls `onEnded` once when the session ends, with the server's reason if any.
 */
export type Open<S extends Session> = (
  screen: HTMLElement,
  onEnded: (reason: string) => void,
  onOpened: () => void,
) => Promise<S>;

/** Opens a console and returns its state. Memoize `open`, because a new function reconnects the console. */
export function useConsole<S extends Session>(open: Open<S>) {
  const screen = useRef<HTMLDivElement>(null);
  const session = useRef<S>(undefined);
  const [attempt, setAttempt] = useState(0);
  const [latest, setLatest] = useState<{ attempt: number; state: State }>({
    attempt: 0,
    state: { kind: "opening" },
  });
  useEffect(() => {
    const element = screen.current;
    if (!element) return;
    let cancelled = false;
    const setState = (state: State) => {
      if (!cancelled) setLatest({ attempt, state });
    };
    void open(
      element,
      (message) => setState({ kind: "ended", reason: { message } }),
      () => setState({ kind: "open" }),
    ).then(
      (newSession) => {
        if (cancelled) newSession.close();
        else session.current = newSession;
      },
      (error: unknown) => setState({ kind: "ended", reason: error as Error }),
    );
    return () => {
      cancelled = true;
      session.current?.close();
      session.current = undefined;
      element.replaceChildren();
    };
  }, [open, attempt]);
  const reconnect = useCallback(() => setAttempt((previous) => previous + 1), []);
  const state: State = latest.attempt === attempt ? latest.state : { kind: "opening" };
  return { screen, session, state, reconnect };
}
