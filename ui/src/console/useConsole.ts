/** Manages a console's connection: opens it, remembers why it ended, and reconnects on request. */

import { useCallback, useEffect, useRef, useState } from "react";

export type State = { kind: "opening" } | { kind: "open" } | { kind: "ended"; why: string };

export interface Session {
  close: () => void;
}

/** A function that opens a console in `screen`. It calls `ended` once when the session ends, with the server's reason if any. */
export type Open<S extends Session> = (screen: HTMLElement, ended: (why: string) => void, opened: () => void) => Promise<S>;

/** Opens a console and returns its state. Memoize `open`, because a new function reconnects the console. */
export function useConsole<S extends Session>(open: Open<S>) {
  const screen = useRef<HTMLDivElement>(null);
  const session = useRef<S>(undefined);
  const [turn, setTurn] = useState(0);
  const [shown, setShown] = useState<{ turn: number; state: State }>({ turn: 0, state: { kind: "opening" } });
  useEffect(() => {
    const element = screen.current;
    if (!element) return;
    let left = false;
    const show = (state: State) => {
      if (!left) setShown({ turn, state });
    };
    void open(
      element,
      (why) => show({ kind: "ended", why }),
      () => show({ kind: "open" }),
    ).then(
      (opened) => {
        if (left) opened.close();
        else session.current = opened;
      },
      (error: unknown) => show({ kind: "ended", why: (error as Error).message }),
    );
    return () => {
      left = true;
      session.current?.close();
      session.current = undefined;
      element.replaceChildren();
    };
  }, [open, turn]);
  const again = useCallback(() => setTurn((before) => before + 1), []);
  const state: State = shown.turn === turn ? shown.state : { kind: "opening" };
  return { screen, session, state, again };
}
