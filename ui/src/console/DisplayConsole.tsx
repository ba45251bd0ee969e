/** Shows a guest's display with noVNC, scaled to the available space. */

import { useCallback, useRef } from "react";
import { Button, DropdownItem } from "@patternfly/react-core";
import type RFB from "@novnc/novnc";
import { vmPath } from "../api/paths";
import type { GuestConfig } from "../api/types";
import { useText } from "../i18n/text";
import { Menu } from "../shell/Menu";
import { loadDisplay } from "./clients";
import { hasSpice } from "./consoles";
import { DisplayPaste } from "./DisplayPaste";
import { KEYS, keysymOf } from "./keys";
import type { ConsolePlace } from "./ownWindow";
import { Screen } from "./Screen";
import { SpiceFile } from "./SpiceFile";
import { requestDisplay, openSocket } from "./socket";
import { charactersOf, touchTypist, typeAll } from "./typing";
import { useConsole, type Open, type Session } from "./useConsole";
import { useLayout } from "./useLayout";

interface Display extends Session {
  rfb: RFB;
}

interface Props {
  node: string;
  vmid: number;
  name: string;
  config: GuestConfig;
  /** A paused VM drops the keys that it gets. */
  isPaused: boolean;
  place: ConsolePlace | undefined;
}

export function DisplayConsole({ node, vmid, name, config, isPaused, place }: Props) {
  const t = useText();
  const keyboardInput = useRef<HTMLInputElement>(null);
  const path = vmPath(node, vmid);
  const open = useCallback<Open<Display>>(
    async (screen, onEnded, onOpened) => {
      const [Client, offer] = await Promise.all([loadDisplay(), requestDisplay(path)]);
      const socket = openSocket(path, offer);
      let reason = "";
      let disconnected = false;
      socket.addEventListener("close", (event) => (reason = event.reason));
      const rfb = new Client(screen, socket, { shared: true, credentials: { password: offer.ticket } });
      rfb.scaleViewport = true;
      rfb.background = "transparent";
      rfb.addEventListener("connect", () => {
        onOpened();
        rfb.focus();
      });
      rfb.addEventListener("disconnect", () => {
        disconnected = true;
        onEnded(reason);
      });
      return {
        rfb,
        close: () => {
          if (!disconnected) rfb.disconnect();
        },
      };
    },
    [path],
  );
  const { session, reconnect, ...connection } = useConsole(open);
  const press = (keys: readonly string[]) => {
    const rfb = session.current?.rfb;
    for (const key of keys) rfb?.sendKey(keysymOf(key), null, true);
    for (const key of [...keys].reverse()) rfb?.sendKey(keysymOf(key), null, false);
    rfb?.focus();
  };
  const layout = useLayout(vmid, config);
  const sendKey = (keysym: number, code: string | null, down: boolean) =>
    session.current?.rfb.sendKey(keysym, code, down);
  const typing = useRef<Promise<unknown>>(Promise.resolve());
  /** A phone's on-screen keyboard produces text instead of key events, and may insert a whole word at once. */
  const type = (keys: readonly string[]) => {
    const typist = touchTypist(layout.keyboard, sendKey);
    typing.current = typing.current.then(() =>
      typeAll(keys, typist, new AbortController().signal, () => undefined),
    );
  };
  return (
    <Screen
      {...connection}
      onReconnect={reconnect}
      kind="display"
      label={t.console.displayOf(name)}
      place={place}
      onFocus={() => session.current?.rfb.focus()}
      paste={(onClose) => (
        <DisplayPaste
          layout={layout}
          sendKey={sendKey}
          isReady={connection.state.kind === "open" && !isPaused}
          onClose={onClose}
        />
      )}
    >
      <input
        className="kv-sr"
        ref={keyboardInput}
        tabIndex={-1}
        aria-label={t.console.keyboard}
        autoCapitalize="off"
        autoComplete="off"
        autoCorrect="off"
        spellCheck={false}
        onInput={(event) => {
          type(charactersOf(event.currentTarget.value));
          event.currentTarget.value = "";
        }}
        onKeyDown={(event) => {
          if (event.key !== "Shift" && Object.hasOwn(KEYS, event.key)) type([event.key]);
        }}
      />
      <Button
        className="kv-touch"
        size="sm"
        variant="secondary"
        onClick={() => keyboardInput.current?.focus()}
      >
        {t.console.keyboard}
      </Button>
      <Button
        size="sm"
        variant="secondary"
        isDisabled={connection.state.kind !== "open"}
        onClick={() => press(COMBINATIONS[0])}
      >
        {t.console.combination(COMBINATIONS[0])}
      </Button>
      <MoreKeys disabled={connection.state.kind !== "open"} onPress={press} />
      {hasSpice(config) && <SpiceFile path={path} vmid={vmid} />}
      <Button
        component="a"
        size="sm"
        variant="secondary"
        href={`/api2/png/kvorum${path}/screenshot`}
        download={`vm-${vmid}.png`}
      >
        {t.console.screenshot}
      </Button>
    </Screen>
  );
}

const COMBINATIONS: readonly [readonly string[], ...(readonly string[])[]] = [
  ["Control", "Alt", "Delete"],
  ["Control", "Alt", "Backspace"],
  ["Control", "Alt", "F1"],
  ["Control", "Alt", "F2"],
  ["Control", "Alt", "F7"],
  ["Alt", "Tab"],
  ["Alt", "F4"],
  ["Meta"],
  ["Escape"],
  ["Tab"],
];

function MoreKeys({ disabled, onPress }: { disabled: boolean; onPress: (keys: readonly string[]) => void }) {
  const t = useText();
  return (
    <Menu label={t.console.keys} isDisabled={disabled} isInline>
      {COMBINATIONS.slice(1).map((keys) => (
        <DropdownItem key={keys.join("-")} onClick={() => onPress(keys)}>
          {t.console.combination(keys)}
        </DropdownItem>
      ))}
    </Menu>
  );
}
