/** The dialog that sets or removes the check of a guest's service. */

import { useState } from "react";
import { removeCheck, setCheck, useCheck } from "../api/checks";
import { useCheckText } from "../i18n/check";
import { FormDialog } from "../shell/FormDialog";
import type { Values } from "../shell/values";
import { isVm, type Guest } from "../tree/model";

interface Props {
  guest: Guest;
  isApplication: boolean;
  onClose: () => void;
}

export function CheckDialog({ guest, isApplication, onClose }: Props) {
  const t = useCheckText();
  const { data: check } = useCheck(guest);
  const [edits, setEdits] = useState<Values>({});
  const initial = {
    kind: check?.automatic ? "automatic" : check?.type === "port" ? "port" : "command",
    command: check?.command ?? "",
    port: String(check?.port ?? ""),
    address: check?.address ?? "",
  };
  const chosen = edits.kind ?? initial.kind;
  const options = Object.entries(t.kinds)
    .filter(([value]) => value !== "automatic" || isApplication)
    .map(([value, label]) => ({ value, label }));
  const save = ({ kind, command, port, address }: Values) => {
    if (kind === "none") return removeCheck(guest);
    return setCheck(
      guest,
      kind === "automatic" ? { automatic: 1 } : { command, port, address: address || undefined },
    );
  };
  return (
    <FormDialog
      title={t.title}
      submit={chosen === "command" || chosen === "port" ? t.submit : t.save}
      initial={initial}
      edits={edits}
      onEdit={(name, value) => setEdits((earlier) => ({ ...earlier, [name]: value }))}
      fields={({ kind }) => [
        { name: "kind", label: t.kind, kind: "select", options },
        kind === "command" && {
          name: "command",
          label: t.command,
          placeholder: "pg_isready",
          hint: isVm(guest) ? `${t.commandHint} ${t.agentHint}` : t.commandHint,
          isRequired: true,
        },
        kind === "port" && { name: "port", label: t.port, kind: "whole", isRequired: true },
        kind === "port" && isVm(guest) && { name: "address", label: t.address, hint: t.addressHint },
      ]}
      save={save}
      onClose={onClose}
    >
      <p>{t.text}</p>
    </FormDialog>
  );
}
