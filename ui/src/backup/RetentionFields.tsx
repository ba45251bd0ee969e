/** The fields that say how many backups each retention rule keeps. Jobs and storages have them. */

import { useText } from "../i18n/text";
import { Field } from "../shell/form";
import { RULES, type Rules } from "./jobForm";

export function RetentionFields({ rules, onChange }: { rules: Rules; onChange: (rules: Rules) => void }) {
  const { backupJobs: t } = useText();
  return (
    <div className="kv-rules">
      {RULES.map((rule) => (
        <Field
          key={rule}
          id={rule}
          holds="whole"
          label={t.rules[rule]}
          value={rules[rule] ?? ""}
          onChange={(count) => onChange({ ...rules, [rule]: count })}
        />
      ))}
    </div>
  );
}
