/** Adds or changes a target of notifications. */

import { useState } from "react";
import { FormGroup, TextArea } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import { addTarget, changeTarget, targetPath, type TargetSettings, type TargetType } from "../api/notifications";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { plain, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { AREAS, FIELDS, MODES, readForm, TYPES, writeForm, type TargetForm } from "./model";

interface Props {
  /** The target to change; undefined to add one. */
  before?: { type: TargetType; settings: TargetSettings } | undefined;
  onClose: () => void;
}

const FIRST: TargetForm = { mode: "tls", method: "post" };

export function TargetDialog({ before: opened, onClose }: Props) {
  const { notifications: t } = useText();
  const [before] = useState(opened);
  const [type, setType] = useState<TargetType>(before?.type ?? "smtp");
  const [form, setForm] = useState<TargetForm>({ ...FIRST, ...readForm(before?.settings) });
  const { errors, attempt, ...state } = useAttempt("name", "comment", ...FIELDS[type]);
  const guarded = useDigest(before && targetPath(before.type, before.settings.name), before?.settings.digest);
  const hints: Readonly<Partial<Record<string, string>>> = t.hints;
  const submit = () =>
    attempt(async () => {
      const wanted = writeForm(type, form, before === undefined);
      if (before) await guarded((digest) => changeTarget(type, before.settings.name, { ...wanted, digest }));
      else await addTarget(type, { ...wanted, name: form.name });
      onClose();
    });
  const field = (name: string) => ({
    id: name,
    label: t.fields[name as keyof typeof t.fields],
    value: form[name] ?? "",
    onChange: (value: string) => setForm((now) => ({ ...now, [name]: value })),
    hint: hints[`${type}/${name}`] ?? hints[name],
    error: errors[name],
  });
  return (
    <Dialog
      title={before ? t.editOf(before.settings.name) : t.addTarget}
      attempt={state}
      submit={before ? t.save : t.add}
      ready={(form.name ?? "") !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!before && (
        <>
          <Field {...field("name")} />
          <SelectField
            id="type"
            label={t.type}
            value={type}
            options={TYPES.map((value) => ({ value, label: t.types[value] }))}
            onChange={(value) => setType(value as TargetType)}
          />
        </>
      )}
      {FIELDS[type].map((name) => {
        const of = field(name);
        if (name === "mode") {
          return <SelectField key={name} {...of} options={MODES.map((value) => ({ value, label: t.modes[value] }))} />;
        }
        if (name === "method") return <SelectField key={name} {...of} options={plain(["post", "put", "get"])} />;
        if (AREAS.has(name)) return <Area key={name} {...of} />;
        const secret = name === "password" || name === "token" ? { secret: "new-password" as const } : {};
        return <Field key={`${type}/${name}`} {...of} {...secret} hint={secret.secret && before ? t.keeps : of.hint} />;
      })}
      <Field {...field("comment")} />
    </Dialog>
  );
}

interface AreaProps {
  id: string;
  label: string;
  value: string;
  onChange: (value: string) => void;
  hint: string | undefined;
  error: string | undefined;
}

function Area({ id, label, value, onChange, hint, error }: AreaProps) {
  return (
    <FormGroup label={label} fieldId={id}>
      <TextArea id={id} value={value} rows={3} resizeOrientation="vertical" spellCheck={false} onChange={(_, text) => onChange(text)} />
      <Help id={id} hint={hint} error={error} />
    </FormGroup>
  );
}
