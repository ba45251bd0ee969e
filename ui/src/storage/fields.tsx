/** Fields that the storages' dialogs share. */

import { FormGroup } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { CheckField, SelectField } from "../shell/fields";
import { Field } from "../shell/form";
import { checksumIn, type UploadContent } from "./model";

interface TypeProps {
  taken: readonly UploadContent[];
  value: UploadContent;
  onChange: (kind: UploadContent) => void;
}

export function TypeField({ taken, value, onChange }: TypeProps) {
  const t = useText();
  return (
    <SelectField
      id="type"
      label={t.files.type}
      value={value}
      options={taken.map((each) => ({ value: each, label: t.files.types[each] }))}
      onChange={(next) => onChange(next as UploadContent)}
      hint={t.files.typesText[value]}
    />
  );
}

export function ChecksumField({ value, onChange, error }: { value: string; onChange: (text: string) => void; error?: string | undefined }) {
  const t = useText();
  const wrong = value !== "" && !checksumIn(value) ? t.files.notChecksum : error;
  return <Field id="checksum" label={t.files.checksum} value={value} onChange={onChange} hint={t.files.checksumText} error={wrong} />;
}

const CONTENT = ["images", "iso", "backup", "import", "snippets"] as const;
/** The default content of a new storage. */
export const FIRST_CONTENT: readonly string[] = ["images", "iso", "backup"];

/** Selects the types of content that a storage accepts. */
export function ContentField({ value, onChange }: { value: readonly string[]; onChange: (content: readonly string[]) => void }) {
  const t = useText();
  return (
    <FormGroup role="group" label={t.fact.content} fieldId="content">
      {CONTENT.map((each) => (
        <CheckField
          key={each}
          id={`content-${each}`}
          label={t.files.types[each]}
          checked={value.includes(each)}
          onChange={(on) => onChange(on ? [...value, each] : value.filter((other) => other !== each))}
        />
      ))}
    </FormGroup>
  );
}
