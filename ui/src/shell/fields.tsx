/** Dropdowns and checkboxes for forms. A dropdown can show the server's error for its parameter. */

import type { ReactNode } from "react";
import { Checkbox, FormGroup, FormSelect, FormSelectOption } from "@patternfly/react-core";
import { Help } from "./form";

export interface Option {
  value: string;
  label: string;
}

interface SelectProps {
  id: string;
  label: string;
  value: string;
  options: readonly Option[];
  onChange: (value: string) => void;
  hint?: ReactNode;
  error?: string | undefined;
  isDisabled?: boolean;
}

/** A dropdown. If the configured value is not among the options, it is added to them. */
export function SelectField({
  id,
  label,
  value,
  options,
  onChange,
  hint,
  error,
  isDisabled = false,
}: SelectProps) {
  const isListed = options.some((option) => option.value === value);
  const allOptions = isListed ? options : [{ value, label: value }, ...options];
  return (
    <FormGroup label={label} fieldId={id}>
      <FormSelect
        id={id}
        value={value}
        isDisabled={isDisabled}
        validated={error === undefined ? "default" : "error"}
        aria-describedby={hint || error ? `${id}-help` : undefined}
        onChange={(_, next) => onChange(next)}
      >
        {allOptions.map((option) => (
          <FormSelectOption key={option.value} value={option.value} label={option.label} />
        ))}
      </FormSelect>
      <Help id={id} hint={hint} error={error} />
    </FormGroup>
  );
}

interface CheckProps {
  id: string;
  label: string;
  description?: string;
  checked: boolean;
  onChange: (checked: boolean) => void;
}

export function CheckField({ id, label, description, checked, onChange }: CheckProps) {
  return (
    <Checkbox
      id={id}
      label={label}
      description={description}
      isChecked={checked}
      onChange={(_, next) => onChange(next)}
    />
  );
}

/** Returns options whose labels are equal to their values. */
export function plain(values: readonly string[]): Option[] {
  return values.map((value) => ({ value, label: value }));
}

/** Returns an option for each entry of `labels`, which maps values to their labels. */
export function toOptions(labels: Readonly<Record<string, string>>): Option[] {
  return Object.entries(labels).map(([value, label]) => ({ value, label }));
}
