/** Types a text into a VM's display, with the keyboard layout that the user says the guest has. */

import { useText } from "../i18n/text";
import { SelectField } from "../shell/fields";
import { Paste } from "./Paste";
import { displayTypist } from "./typing";
import type { Layout } from "./useLayout";

interface Props {
  layout: Layout;
  sendKey: (keysym: number, code: string, down: boolean) => void;
  isReady: boolean;
  onClose: () => void;
}

export function DisplayPaste({ layout, sendKey, ...props }: Props) {
  const { paste } = useText().console;
  const { setting, names, name, keyboard, choose } = layout;
  return (
    <Paste {...props} typist={keyboard && displayTypist(keyboard, sendKey)} refusal={paste.noKey}>
      {name === undefined ? (
        <p role="alert">{paste.noLayout(setting ?? "")}</p>
      ) : (
        <SelectField
          id="layout"
          label={paste.layout}
          value={name}
          options={names.map((value) => ({ value, label: paste.layouts[value] }))}
          hint={paste.layoutHint}
          onChange={choose}
        />
      )}
    </Paste>
  );
}
