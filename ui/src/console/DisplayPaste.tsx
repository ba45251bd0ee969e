/** Types a text into a VM's display, with the keyboard layout that the user says the guest has. */

import { useState } from "react";
import { useOptions } from "../api/settings";
import type { GuestConfig } from "../api/types";
import { useText } from "../i18n/text";
import { SelectField } from "../shell/fields";
import { keyboardOf, layoutsFor } from "./layouts";
import { Paste } from "./Paste";
import { displayTypist } from "./typing";

interface Props {
  vmid: number;
  config: GuestConfig;
  sendKey: (keysym: number, code: string, down: boolean) => void;
  isReady: boolean;
  onClose: () => void;
}

export function DisplayPaste({ vmid, config, sendKey, ...props }: Props) {
  const { paste } = useText().console;
  const storageKey = `kvorum.keyboard.${vmid}`;
  const [chosen, setChosen] = useState(() => localStorage.getItem(storageKey));
  const ofCluster = useOptions().data?.keyboard;
  const setting = config.keyboard === undefined ? undefined : String(config.keyboard);
  const names = layoutsFor(setting);
  const layout =
    names.find((name) => name === chosen) ?? names.find((name) => name === ofCluster) ?? names[0];
  const isWindows = String(config.ostype).startsWith("w");
  return (
    <Paste
      {...props}
      typist={layout && displayTypist(keyboardOf(layout, isWindows), sendKey)}
      refusal={paste.noKey}
    >
      {layout === undefined ? (
        <p role="alert">{paste.noLayout(setting ?? "")}</p>
      ) : (
        <SelectField
          id="layout"
          label={paste.layout}
          value={layout}
          options={names.map((value) => ({ value, label: paste.layouts[value] }))}
          hint={paste.layoutHint}
          onChange={(name) => {
            localStorage.setItem(storageKey, name);
            setChosen(name);
          }}
        />
      )}
    </Paste>
  );
}
