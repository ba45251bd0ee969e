/** The frame of a console: its buttons, its screen, and its state. */

import { useRef, type ReactNode, type RefObject } from "react";
import { Button } from "@patternfly/react-core";
import { ErrorHelp } from "../errors/Failure";
import { useText } from "../i18n/text";
import type { State } from "./useConsole";
import "./console.css";

interface Props {
  screen: RefObject<HTMLDivElement | null>;
  state: State;
  onReconnect: () => void;
  label: string;
  kind: "display" | "terminal";
  /** The buttons for this kind of console. */
  children?: ReactNode;
}

export function Screen({ screen, state, onReconnect, label, kind, children }: Props) {
  const t = useText();
  const frame = useRef<HTMLElement>(null);
  const toggleFullscreen = () => {
    if (document.fullscreenElement) void document.exitFullscreen();
    else void frame.current?.requestFullscreen();
  };
  return (
    <section className="kv-screen" ref={frame} aria-label={label} data-state={state.kind}>
      <header>
        <span className="kv-quiet" role="status">
          {t.console.states[state.kind]}
        </span>
        <span className="kv-grow" />
        {children}
        {document.fullscreenEnabled && (
          <Button size="sm" variant="secondary" onClick={toggleFullscreen}>
            {t.console.fullScreen}
          </Button>
        )}
      </header>
      <div className="kv-screen-box">
        <div className="kv-screen-content" data-kind={kind} ref={screen} />
        {state.kind === "ended" && (
          <div className="kv-screen-over" role="alert">
            <p>{state.reason.message || t.console.lost}</p>
            <ErrorHelp error={state.reason} />
            <Button onClick={onReconnect}>{t.console.again}</Button>
          </div>
        )}
      </div>
    </section>
  );
}
