/** Warns in an open dialog when somebody else changes the settings that it edits. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import type { Values } from "../hardware/model";
import { useText } from "../i18n/text";

interface Props {
  /** The guest's present settings. */
  settings: Values;
  /** The settings that the dialog changes. */
  names: readonly string[];
  /** Formats a value. */
  format?: (value: string) => string;
}

/**
 * Shows the new value of each setting that has changed since the dialog opened.
 * Renders nothing if none has changed.
 *
 * The user's input is kept.
 * A save sends the digest of the settings shown here, so it only overwrites values that the user has seen.
 */
export function Edited({ settings, names, format = (value) => value }: Props) {
  const t = useText();
  const [initial] = useState(settings);
  const changed = names.filter((name) => settings[name] !== initial[name]);
  if (changed.length === 0) return null;
  return (
    <Alert isInline variant="warning" role="alert" title={t.errors.editedNow}>
      {changed.map((name) => {
        const value = settings[name];
        return (
          <p key={name} className="kv-notes">
            {names.length > 1 && `${name}: `}
            {value === undefined || value.trim() === "" ? "–" : format(value)}
          </p>
        );
      })}
    </Alert>
  );
}
