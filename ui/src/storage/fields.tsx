/** Fields that the storages' dialogs share. */

import { FormGroup, TextArea } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { CheckField, SelectField } from "../shell/fields";
import { Field, Help } from "../shell/form";
import { findChecksum, type UploadContent } from "./model";

interface TypeProps {
  contentTypes: readonly UploadContent[];
  value: UploadContent;
  onChange: (kind: UploadContent) => void;
}

export function TypeField({ contentTypes, value, onChange }: TypeProps) {
  const t = useText();
  return (
    <SelectField
      id="type"
      label={t.files.type}
      value={value}
      options={contentTypes.map((type) => ({ value: type, label: t.files.types[type] }))}
      onChange={(next) => onChange(next as UploadContent)}
      hint={t.files.typesText[value]}
    />
  );
}

export function ChecksumField({
  value,
  onChange,
  error,
}: {
  value: string;
  onChange: (text: string) => void;
  error?: string | undefined;
}) {
  const t = useText();
  const message = value !== "" && !findChecksum(value) ? t.files.notChecksum : error;
  return (
    <Field
      id="checksum"
      label={t.files.checksum}
      value={value}
      onChange={onChange}
      hint={t.files.checksumText}
      error={message}
    />
  );
}

const CONTENT = ["images", "rootdir", "iso", "vztmpl", "backup", "import", "snippets"] as const;
/** The default content of a new storage. */
export const DEFAULT_CONTENT: readonly string[] = ["images", "rootdir", "iso", "backup"];

/** Returns those of a kind's types of content that the page offers. */
export const offeredContent = (supported: readonly string[]) =>
  CONTENT.filter((type) => supported.includes(type));

/** Selects the types of content that a storage accepts. */
export function ContentField({
  types,
  value,
  onChange,
}: {
  types: ReturnType<typeof offeredContent>;
  value: readonly string[];
  onChange: (content: readonly string[]) => void;
}) {
  const t = useText();
  return (
    <FormGroup role="group" label={t.fact.content} fieldId="content">
      {types.map((type) => (
        <CheckField
          key={type}
          id={`content-${type}`}
          label={t.files.types[type]}
          checked={value.includes(type)}
          onChange={(on) => onChange(on ? [...value, type] : value.filter((other) => other !== type))}
        />
      ))}
    </FormGroup>
  );
}

interface SecretTextProps {
  id: string;
  label: string;
  value: string;
  onChange: (value: string) => void;
  hint: string;
  error: string | undefined;
}

/** A field for the text of a file with a secret. */
export function SecretText({ id, label, value, onChange, hint, error }: SecretTextProps) {
  return (
    <FormGroup label={label} fieldId={id}>
      <TextArea
        id={id}
        value={value}
        rows={3}
        resizeOrientation="vertical"
        autoComplete="off"
        spellCheck={false}
        validated={error === undefined ? "default" : "error"}
        aria-describedby={hint || error ? `${id}-help` : undefined}
        onChange={(_, text) => onChange(text)}
      />
      <Help id={id} hint={hint} error={error} />
    </FormGroup>
  );
}
