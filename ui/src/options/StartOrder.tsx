/** A guest's setting `startup`, as a form and in words. */

import { printProperties, readProperties } from "../guest/properties";
import type { Dictionary } from "../i18n/en";
import { useText } from "../i18n/text";
import { Field, Help } from "../shell/form";

const PARTS = ["order", "up", "down"] as const;

export function startOrderText(value: string | undefined, t: Dictionary): string {
  const parts = readProperties(value ?? "", "order");
  return (
    PARTS.flatMap((name) => (parts[name] ? t.options.startup[name].text(parts[name]) : [])).join(", ") || "–"
  );
}

interface Props {
  value: string;
  error: string | undefined;
  onChange: (value: string) => void;
}

export function StartOrder({ value, error, onChange }: Props) {
  const t = useText();
  const { order, up, down } = readProperties(value, "order");
  const parts = { order, up, down };
  return (
    <>
      {PARTS.map((name) => (
        <Field
          key={name}
          id={`startup-${name}`}
          label={t.options.startup[name].label}
          hint={t.options.startup[name].hint}
          holds="whole"
          value={parts[name] ?? ""}
          // A comma would begin another property.
          onChange={(text) => onChange(printProperties({ ...parts, [name]: text.replaceAll(",", ".") }, ""))}
        />
      ))}
      <Help id="startup" error={error} />
    </>
  );
}
