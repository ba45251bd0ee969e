/** Says whether the service in a guest works, and offers to change its check. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { useCheck } from "../api/checks";
import { useCheckText } from "../i18n/check";
import { laterDialog } from "../shell/later";
import type { Guest } from "../tree/model";

const CheckDialog = laterDialog(async () => (await import("./CheckDialog")).CheckDialog);

interface Props {
  guest: Guest;
  isApplication: boolean;
  mayChange: boolean;
}

export function ServiceCheck({ guest, isApplication, mayChange }: Props) {
  const t = useCheckText();
  const [isOpen, setOpen] = useState(false);
  const { "kvorum-check": label, "kvorum-check-state": state } = guest.resource;
  const port = label?.split(" ")[1];
  const hasFault = state === "failing" || state === "failed" || state === "unreachable";
  const { failure, output } = useCheck(guest, hasFault).data ?? {};
  return (
    <>
      <span className="kv-inline">
        {state === undefined ? (
          <span className="kv-quiet">{t.none}</span>
        ) : (
          <span className={hasFault ? "kv-late" : undefined}>
            {t.states[state]} ({port ? t.byPort(port) : t.byCommand})
          </span>
        )}
        {mayChange && (state !== undefined || guest.state === "running") && (
          <Button variant="link" isInline onClick={() => setOpen(true)}>
            {state === undefined ? t.add : t.change}
          </Button>
        )}
      </span>
      {hasFault && failure && (
        <details>
          <summary>{t.lastResult}</summary>
          <p className="kv-mono kv-notes" lang="en">
            {[failure, output].filter(Boolean).join("\n")}
          </p>
        </details>
      )}
      {isOpen && <CheckDialog guest={guest} isApplication={isApplication} onClose={() => setOpen(false)} />}
    </>
  );
}
