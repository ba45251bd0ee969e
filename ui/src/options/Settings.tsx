/** A table of a guest's settings. Each row has a name, a value, and a button to edit it. */

import type { ReactNode } from "react";
import { Button } from "@patternfly/react-core";
import { useText } from "../i18n/text";

/** The table. Its column headers are only for screen readers. */
export function Settings({ children }: { children: ReactNode }) {
  const t = useText();
  return (
    <table className="kv-table kv-parts">
      <thead className="kv-sr">
        <tr>
          <th scope="col">{t.column.key}</th>
          <th scope="col">{t.column.value}</th>
          <th scope="col">{t.guest.actions}</th>
        </tr>
      </thead>
      <tbody>{children}</tbody>
    </table>
  );
}

interface SettingProps {
  name: string;
  isPending?: boolean;
  isDisabled: boolean;
  onEdit: () => void;
  /** The setting's value. */
  children: ReactNode;
}

export function Setting({ name, isPending, isDisabled, onEdit, children }: SettingProps) {
  const t = useText();
  return (
    <tr data-waits={isPending}>
      <th scope="row">{name}</th>
      <td>{children}</td>
      <td className="kv-acts">
        <Button
          variant="link"
          isInline
          isDisabled={isDisabled}
          aria-label={t.options.editOf(name)}
          onClick={onEdit}
        >
          {t.hardware.edit}
        </Button>
      </td>
    </tr>
  );
}

/** The present value of a setting, and the value after the next start. */
export function PendingValue({ current, next }: { current: string; next: string }) {
  return (
    <>
      <span className="kv-before">{current}</span>
      <span className="kv-after">{next}</span>
    </>
  );
}
