/** The frame of a console: its buttons, its screen, and its state. */

import { useRef, useState, type ReactNode, type RefObject } from "react";
import { Button } from "@patternfly/react-core";
import { ErrorHelp } from "../errors/Failure";
import { useText } from "../i18n/text";
import { openOwnWindow, type ConsolePlace } from "./ownWindow";
import type { State } from "./useConsole";
import "./console.css";

interface Props {
  screen: RefObject<HTMLDivElement | null>;
  state: State;
  onReconnect: () => void;
  label: string;
  kind: "display" | "terminal";
  /** Where the button for a window of its own leads. Without it, there is no such button. */
  place: ConsolePlace | undefined;
  /** Returns the form that pastes text. */
  paste: (onClose: () => void) => ReactNode;
  /** Gives the keyboard back to the console. */
  onFocus: () => void;
  /** The buttons for this kind of console. */
  children?: ReactNode;
}

export function Screen({ screen, state, onReconnect, label, kind, place, paste, onFocus, children }: Props) {
  const t = useText();
  const frame = useRef<HTMLElement>(null);
  const [isPasting, setPasting] = useState(false);
  const endPasting = () => {
    setPasting(false);
    onFocus();
  };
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
        <Button
          size="sm"
          variant="secondary"
          aria-expanded={isPasting}
          isDisabled={state.kind !== "open"}
          onClick={() => setPasting(true)}
        >
          {t.console.paste.title}
        </Button>
        {children}
        {place && (
          <Button className="kv-pointer" size="sm" variant="secondary" onClick={() => openOwnWindow(place)}>
            {t.console.ownWindow}
          </Button>
        )}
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
        {isPasting && paste(endPasting)}
      </div>
    </section>
  );
}
