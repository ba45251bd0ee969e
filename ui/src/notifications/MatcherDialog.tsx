/** Adds or changes a matcher, a rule that routes notifications to targets. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import {
  addMatcher,
  changeMatcher,
  matcherPath,
  type MatcherRow,
  type TargetRow,
} from "../api/notifications";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { withoutDefaults } from "../shell/values";
import { SEVERITIES } from "./model";

interface Props {
  /** The matcher to change; undefined to add one. */
  before?: MatcherRow | undefined;
  targets: readonly TargetRow[];
  onClose: () => void;
}

export function MatcherDialog({ onClose, ...props }: Props) {
  const { notifications: t } = useText();
  const [{ before, targets }] = useState(props);
  const [name, setName] = useState("");
  const [severities, setSeverities] = useState<readonly string[]>(
    (before?.["match-severity"] ?? []).flatMap((text) => text.split(/\s*,\s*/)),
  );
  const [fields, setFields] = useState((before?.["match-field"] ?? []).join(" "));
  const [times, setTimes] = useState((before?.["match-calendar"] ?? []).join("; "));
  const [mode, setMode] = useState<string>(before?.mode ?? "all");
  const [targetNames, setTargetNames] = useState<readonly string[]>(before?.target ?? []);
  const [comment, setComment] = useState(before?.comment ?? "");
  const { errors, attempt, ...state } = useAttempt(
    "name",
    "match-severity",
    "match-field",
    "match-calendar",
    "mode",
    "target",
    "comment",
  );
  const withDigest = useDigest(before && matcherPath(before.name), before?.digest);
  const submit = () =>
    attempt(async () => {
      const lists = {
        "match-severity": severities.length > 0 ? [severities.join(",")] : [],
        "match-field": fields.split(/\s+(?=exact:|regex:)/).filter((text) => text.trim() !== ""),
        "match-calendar": times.split(/\s*;\s*/).filter(Boolean),
        target: targetNames,
        comment: comment === "" ? [] : [comment],
      };
      const deleted = Object.entries(lists).flatMap(([key, value]) => (value.length === 0 ? [key] : []));
      const parameters = { ...lists, mode };
      const change = deleted.length > 0 ? { ...parameters, delete: deleted.join(",") } : parameters;
      if (before) await withDigest((digest) => changeMatcher(before.name, { ...change, digest }));
      else await addMatcher({ ...withoutDefaults(parameters, { mode: "all" }), name });
      onClose();
    });
  const toggle = (items: readonly string[], item: string, on: boolean) =>
    on ? [...items, item] : items.filter((other) => other !== item);
  return (
    <Dialog
      title={before ? t.editOf(before.name) : t.addMatcher}
      attempt={state}
      submit={before ? t.save : t.add}
      ready={before !== undefined || name !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!before && (
        <Field id="name" label={t.fields.name} value={name} onChange={setName} error={errors.name} />
      )}
      <FormGroup role="group" label={t.targets} fieldId="target">
        {targets.map((target) => (
          <CheckField
            key={target.name}
            id={`target-${target.name}`}
            label={target.name}
            checked={targetNames.includes(target.name)}
            onChange={(on) => setTargetNames(toggle(targetNames, target.name, on))}
          />
        ))}
        <Help id="target" error={errors.target} />
      </FormGroup>
      <FormGroup role="group" label={t.severity} fieldId="match-severity">
        {SEVERITIES.map((severity) => (
          <CheckField
            key={severity}
            id={`severity-${severity}`}
            label={t.severities[severity]}
            checked={severities.includes(severity)}
            onChange={(on) => setSeverities(toggle(severities, severity, on))}
          />
        ))}
        <Help id="match-severity" hint={t.severityHint} error={errors["match-severity"]} />
      </FormGroup>
      <Field
        id="match-field"
        label={t.field}
        value={fields}
        onChange={setFields}
        hint={t.fieldHint}
        error={errors["match-field"]}
      />
      <Field
        id="match-calendar"
        label={t.times}
        value={times}
        onChange={setTimes}
        hint={t.timesHint}
        error={errors["match-calendar"]}
      />
      <SelectField
        id="mode"
        label={t.rules}
        value={mode}
        options={(["all", "any"] as const).map((value) => ({ value, label: t.match[value] }))}
        onChange={setMode}
        error={errors.mode}
      />
      <Field
        id="comment"
        label={t.fields.comment}
        value={comment}
        onChange={setComment}
        error={errors.comment}
      />
    </Dialog>
  );
}
