/** Dialogs that need no code of their own: a form from a list of fields, and a question before a removal. */

import { useState, type ReactNode } from "react";
import { FormGroup, TextInput } from "@patternfly/react-core";
import type { Subject } from "../api/dependents";
import { useText } from "../i18n/text";
import { Dialog } from "./Dialog";
import { CheckField, SelectField, type Option } from "./fields";
import { Field, Help, useAttempt, type Ask } from "./form";
import { itemsOf, type Values } from "./values";

export interface FieldSpec {
  /** The name of the API's parameter. The server's error for it appears at the field. */
  name: string;
  label: string;
  /**
   * The default is one line of text. `check` holds "0" or "1", `list` holds options separated by commas,
   * and `file` holds a text that the user pastes, or loads from a file.
   */
  kind?: "whole" | "secret" | "check" | "select" | "list" | "date" | "lines" | "file";
  options?: readonly Option[];
  hint?: string;
  placeholder?: string;
  /** The id of a `<datalist>` with suggestions. */
  list?: string;
  isRequired?: boolean;
  /** The text that the user must type before the form can be sent, such as the name of what is erased. */
  mustBe?: string;
  isDisabled?: boolean;
  /** Whether the field is folded away under "More settings". */
  isRare?: boolean;
  /** Whether the field shares its row with the next such field. */
  isHalf?: boolean;
  /** The unit of a size. The user may also type another one. */
  unit?: "MiB" | "GiB" | "MB/s" | "number";
}

interface Props {
  title: string;
  submit: string;
  initial: Values;
  /** Returns the fields for the current values. */
  fields: (values: Values) => readonly (FieldSpec | false)[];
  /** Gets the values of the fields that are shown. The dialog closes after a success. */
  save: (values: Values, ask: Ask) => Promise<unknown>;
  onClose: () => void;
  /** Is told of each input, for a caller that loads data for it. */
  onEdit?: (name: string, value: string) => void;
  /** The inputs, for a caller that keeps them itself through `onEdit`, because it also changes them. */
  edits?: Values;
  large?: boolean;
  affects?: Subject;
  /** Stands above the fields. */
  children?: ReactNode;
}

export function FormDialog({ initial, fields, save, onClose, onEdit, edits, children, ...frame }: Props) {
  const t = useText();
  const [ownEdits, setEdits] = useState<Values>({});
  const values = { ...initial, ...(edits ?? ownEdits) };
  const specs = fields(values).filter((spec) => spec !== false);
  const shown = Object.fromEntries(specs.map(({ name }) => [name, values[name] ?? ""]));
  const { errors, attempt, ...state } = useAttempt(...Object.keys(shown));
  const rare = specs.filter(({ isRare }) => isRare);
  const draw = (spec: FieldSpec) => (
    <Input
      key={spec.name}
      spec={spec}
      value={shown[spec.name] ?? ""}
      error={errors[spec.name]}
      onChange={(value) => {
        setEdits((earlier) => ({ ...earlier, [spec.name]: value }));
        onEdit?.(spec.name, value);
      }}
    />
  );
  const drawAll = (some: readonly FieldSpec[]) =>
    rowsOf(some).map(([first, second]) =>
      second ? (
        <div key={first.name} className="kv-pair">
          {[first, second].map(draw)}
        </div>
      ) : (
        draw(first)
      ),
    );
  return (
    <Dialog
      {...frame}
      focus="#dialog-form :is(input:not([hidden]), select, textarea)"
      attempt={state}
      ready={specs.every(({ name, isRequired, mustBe }) =>
        mustBe === undefined ? !isRequired || shown[name] !== "" : shown[name]?.trim() === mustBe,
      )}
      onSubmit={() => void attempt((ask) => save(shown, ask).then(onClose))}
      onClose={onClose}
    >
      {children}
      {drawAll(specs.filter(({ isRare }) => !isRare))}
      {rare.length > 0 && (
        <details className="kv-more" open={rare.some(({ name }) => name in errors) || undefined}>
          <summary>{t.lists.moreSettings}</summary>
          <div>{drawAll(rare)}</div>
        </details>
      )}
    </Dialog>
  );
}

function rowsOf(specs: readonly FieldSpec[]): [FieldSpec, FieldSpec?][] {
  const rows: [FieldSpec, FieldSpec?][] = [];
  for (const spec of specs) {
    const last = rows.at(-1);
    if (spec.isHalf && last?.[0].isHalf && last.length === 1) last.push(spec);
    else rows.push([spec]);
  }
  return rows;
}

interface InputProps {
  spec: FieldSpec;
  value: string;
  error: string | undefined;
  onChange: (value: string) => void;
}

function Input({ spec, value, error, onChange }: InputProps) {
  const t = useText();
  const { name, label, kind, hint, options = [], isDisabled, placeholder } = spec;
  const id = `field-${name}`;
  const common = { id, label, value, hint, error, isDisabled, onChange };
  if (kind === "select") return <SelectField {...common} options={options} />;
  if (kind === "check") {
    const toggle = (on: boolean) => onChange(on ? "1" : "0");
    return (
      <CheckField
        id={id}
        label={label}
        description={error ?? hint}
        checked={value === "1"}
        onChange={toggle}
      />
    );
  }
  if (kind === undefined || kind === "whole")
    return <Field {...common} holds={spec.unit ?? kind} placeholder={placeholder} list={spec.list} />;
  if (kind === "secret") return <Field {...common} secret="new-password" placeholder={placeholder} />;
  const described = {
    id,
    value,
    "aria-invalid": error !== undefined,
    "aria-describedby": hint || error ? `${id}-help` : undefined,
  };
  return (
    <FormGroup label={label} fieldId={id} role={kind === "list" ? "group" : undefined}>
      {kind === "list" && <Choices id={id} options={options} value={value} onChange={onChange} />}
      {kind === "date" && <TextInput {...described} type="date" onChange={(_, day) => onChange(day)} />}
      {(kind === "lines" || kind === "file") && (
        <textarea
          {...described}
          className="kv-coded"
          rows={4}
          spellCheck={false}
          placeholder={placeholder}
          onChange={({ target }) => onChange(target.value)}
        />
      )}
      {kind === "file" && (
        <input
          type="file"
          className="kv-file"
          aria-label={t.lists.fromFile(label)}
          onChange={({ target }) => void target.files?.[0]?.text().then(onChange)}
        />
      )}
      <Help id={id} hint={hint} error={error} />
    </FormGroup>
  );
}

function Choices({
  id,
  options,
  value,
  onChange,
}: Pick<InputProps, "value" | "onChange"> & { id: string; options: readonly Option[] }) {
  const chosen = itemsOf(value);
  const toggle = (item: string, on: boolean) =>
    onChange((on ? [...chosen, item] : chosen.filter((other) => other !== item)).join());
  return (
    <div className="kv-choices kv-flowing">
      {options.map(({ value: item, label }) => (
        <CheckField
          key={item}
          id={`${id}-${item}`}
          label={label}
          checked={chosen.includes(item)}
          onChange={(on) => toggle(item, on)}
        />
      ))}
    </div>
  );
}

interface ConfirmProps {
  title: string;
  /** Says what follows from the action. */
  text: string;
  /** The default is "Remove". */
  submit?: string;
  affects?: Subject;
  run: () => Promise<unknown>;
  onClose: () => void;
}

export function ConfirmDialog({ title, text, submit, affects, run, onClose }: ConfirmProps) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  return (
    <Dialog
      title={title}
      attempt={state}
      submit={submit ?? t.account.remove}
      danger
      affects={affects}
      onSubmit={() => void attempt(() => run().then(onClose))}
      onClose={onClose}
    >
      <p>{text}</p>
    </Dialog>
  );
}
