/** The fields that say how many backups each retention rule keeps. Jobs and storages have them. */

import { useText } from "../i18n/text";
import { Field } from "../shell/form";
import { RULES, type Rules } from "./jobForm";

interface Props {
  rules: Rules;
  onChange: (rules: Rules) => void;
  /** Tells the ids apart where a form has these fields twice. */
  prefix?: string;
}

export function RetentionFields({ rules, onChange, prefix = "" }: Props) {
  const { backupJobs: t } = useText();
  return (
    <div className="kv-rules">
      {RULES.map((rule) => (
        <Field
          key={rule}
          id={prefix + rule}
          holds="whole"
          label={t.rules[rule]}
          value={rules[rule] ?? ""}
          onChange={(count) => onChange({ ...rules, [rule]: count })}
        />
      ))}
    </div>
  );
}
