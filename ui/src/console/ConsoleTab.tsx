/** The console tab of a running guest. It shows a VM's display or serial port, or a container's terminal. */

import { useState } from "react";
import { Button, ToggleGroup, ToggleGroupItem } from "@patternfly/react-core";
import type { GuestConfig } from "../api/types";
import { guestPath } from "../api/paths";
import { useGuestActions } from "../guest/GuestActions";
import { useText } from "../i18n/text";
import { labelOf, type Guest } from "../tree/model";
import { consolesOf } from "./consoles";
import { DisplayConsole } from "./DisplayConsole";
import { TerminalConsole } from "./TerminalConsole";

interface Props {
  guest: Guest;
  config: GuestConfig | undefined;
  /** Why the user may not start the guest; undefined if they may. */
  refused: string | undefined;
  /** The console to begin with, such as `serial0`. */
  initial?: string | undefined;
  /** Whether the console has its own window already. */
  isAlone?: boolean;
}

export default function ConsoleTab({ guest, config, refused, initial, isAlone = false }: Props) {
  const t = useText();
  const { begin } = useGuestActions();
  const [picked, setPicked] = useState(initial);
  if (guest.state === "stopped" || guest.state === "template") {
    return (
      <div className="kv-empty">
        <p>{guest.state === "template" ? t.guest.isTemplate : t.console.off}</p>
        {guest.state === "stopped" && (
          <Button isDisabled={refused !== undefined} onClick={() => begin(guest, "start")}>
            {t.guest.start}
          </Button>
        )}
      </div>
    );
  }
  const name = labelOf(guest);
  const placeOf = (consoleName?: string) => (isAlone ? undefined : { vmid: guest.vmid, name: consoleName });
  if (guest.type === "lxc")
    return <TerminalConsole key={guest.node} path={guestPath(guest)} label={name} place={placeOf()} />;
  if (config === undefined) return null;
  const consoles = consolesOf(config);
  const active = consoles.find((name) => name === picked) ?? consoles[0];
  if (active === undefined) return <p className="kv-quiet">{t.console.none}</p>;
  return (
    <>
      {consoles.length > 1 && (
        <ToggleGroup className="kv-consoles" aria-label={t.console.which} isCompact>
          {consoles.map((consoleName) => (
            <ToggleGroupItem
              key={consoleName}
              text={consoleName === "display" ? t.console.display : t.console.serial(consoleName)}
              isSelected={consoleName === active}
              onChange={() => setPicked(consoleName)}
            />
          ))}
        </ToggleGroup>
      )}
      {active === "display" ? (
        <DisplayConsole
          key={guest.node}
          node={guest.node}
          vmid={guest.vmid}
          name={name}
          config={config}
          isPaused={guest.state === "paused"}
          place={placeOf()}
        />
      ) : (
        <TerminalConsole
          key={`${guest.node} ${active}`}
          path={guestPath(guest)}
          serial={active}
          place={placeOf(active)}
          label={name}
        />
      )}
    </>
  );
}
