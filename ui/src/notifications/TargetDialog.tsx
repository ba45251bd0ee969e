/** Adds or changes a target of notifications. */

import { useState } from "react";
import { FormGroup, TextArea } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import {
  addTarget,
  changeTarget,
  targetPath,
  type TargetSettings,
  type TargetType,
} from "../api/notifications";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { plain, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { MULTILINE_FIELDS, FIELDS, MODES, readForm, TYPES, writeForm, type TargetForm } from "./model";

interface Props {
  /** The target to change; undefined to add one. */
  before?: { type: TargetType; settings: TargetSettings } | undefined;
  onClose: () => void;
}

const DEFAULTS: TargetForm = { mode: "tls", method: "post" };

export function TargetDialog({ before: initial, onClose }: Props) {
  const { notifications: t } = useText();
  const [before] = useState(initial);
  const [type, setType] = useState<TargetType>(before?.type ?? "smtp");
  const [form, setForm] = useState<TargetForm>({ ...DEFAULTS, ...readForm(before?.settings) });
  const { errors, attempt, ...state } = useAttempt("name", "comment", ...FIELDS[type]);
  const withDigest = useDigest(
    before && targetPath(before.type, before.settings.name),
    before?.settings.digest,
  );
  const hints: Readonly<Partial<Record<string, string>>> = t.hints;
  const submit = () =>
    attempt(async () => {
      const parameters = writeForm(type, form, before === undefined);
      if (before)
        await withDigest((digest) => changeTarget(type, before.settings.name, { ...parameters, digest }));
      else await addTarget(type, { ...parameters, name: form.name });
      onClose();
    });
  const fieldProps = (name: string) => ({
    id: name,
    label: t.fields[name as keyof typeof t.fields],
    value: form[name] ?? "",
    onChange: (value: string) => setForm((current) => ({ ...current, [name]: value })),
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
          <Field {...fieldProps("name")} />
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
        const props = fieldProps(name);
        if (name === "mode") {
          return (
            <SelectField
              key={name}
              {...props}
              options={MODES.map((value) => ({ value, label: t.modes[value] }))}
            />
          );
        }
        if (name === "method")
          return <SelectField key={name} {...props} options={plain(["post", "put", "get"])} />;
        if (MULTILINE_FIELDS.has(name)) return <TextAreaField key={name} {...props} />;
        const secret = name === "password" || name === "token" ? { secret: "new-password" as const } : {};
        return (
          <Field
            key={`${type}/${name}`}
            {...props}
            {...secret}
            hint={secret.secret && before ? t.keeps : props.hint}
          />
        );
      })}
      <Field {...fieldProps("comment")} />
    </Dialog>
  );
}

interface TextAreaFieldProps {
  id: string;
  label: string;
  value: string;
  onChange: (value: string) => void;
  hint: string | undefined;
  error: string | undefined;
}

function TextAreaField({ id, label, value, onChange, hint, error }: TextAreaFieldProps) {
  return (
    <FormGroup label={label} fieldId={id}>
      <TextArea
        id={id}
        value={value}
        rows={3}
        resizeOrientation="vertical"
        spellCheck={false}
        onChange={(_, text) => onChange(text)}
      />
      <Help id={id} hint={hint} error={error} />
    </FormGroup>
  );
}
