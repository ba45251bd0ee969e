/** Adds or changes a target of notifications. */

import { useState } from "react";
import { FormGroup, TextArea } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import {
  addTarget,
  changeTarget,
  savePreset,
  sendProblemsTo,
  targetPath,
  type Preset,
  type TargetSettings,
  type TargetType,
} from "../api/notifications";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { withoutDefaults } from "../shell/values";
import {
  MULTILINE_FIELDS,
  FIELDS,
  freeName,
  MODES,
  newTopic,
  readForm,
  TYPES,
  writeForm,
  type TargetForm,
} from "./model";

interface Props {
  /** The target to change; undefined to add one. */
  before?: { type: TargetType; settings: TargetSettings } | undefined;
  presets: readonly Preset[];
  /** The targets and matchers that exist. */
  taken: readonly { name: string }[];
  /** Called when a preset's values are saved. */
  onTest: (name: string) => void;
  onClose: () => void;
}

const DEFAULTS: TargetForm = { mode: "tls", method: "post" };
type Texts = Readonly<Partial<Record<string, string>>>;

export function TargetDialog({ before: initial, presets, taken, onTest, onClose }: Props) {
  const { notifications: t } = useText();
  const [before] = useState(initial);
  const kinds = [...presets.map(({ preset }) => preset), ...TYPES];
  const [kind, setKind] = useState<string>(
    before ? (before.settings["kvorum-preset"] ?? before.type) : (kinds[0] ?? "smtp"),
  );
  const preset = presets.find((each) => each.preset === kind);
  const type = TYPES.find((each) => each === kind) ?? "webhook";
  const [form, setForm] = useState(() => firstForm(kind, preset, before?.settings));
  const [wantsProblems, setWantsProblems] = useState(true);
  const [isAdded, setAdded] = useState(false);
  const fields = preset ? preset.inputs.map(({ name }) => name) : FIELDS[type];
  const { errors, attempt, ...state } = useAttempt("name", "comment", ...fields);
  const withDigest = useDigest(
    before && targetPath(before.type, before.settings.name),
    before?.settings.digest,
  );
  const [takenAtFirst] = useState(taken);
  const name = form.name ?? freeName(kind, takenAtFirst);
  const hints: Texts = t.hints;
  const labels: Texts = t.fields;
  const introductions: Texts = t.introductions;
  const keepsValues = before && isUnchanged(form, firstForm(kind, preset, before.settings), fields);
  const save = async () => {
    const comment = form.comment ?? "";
    if (preset && !keepsValues) {
      const values = Object.fromEntries(fields.filter((key) => form[key]).map((key) => [key, form[key]]));
      const mode = before ? { replace: 1 } : { problems: wantsProblems ? undefined : 0 };
      await savePreset({ ...values, ...mode, preset: kind, name, comment });
      onTest(name);
    } else if (before) {
      const parameters = preset ? { comment } : writeForm(type, form, false);
      await withDigest((digest) => changeTarget(before.type, name, { ...parameters, digest }));
    } else {
      // If only the second request has failed, the next attempt must not add the target again.
      if (!isAdded)
        await addTarget(type, { ...withoutDefaults(writeForm(type, form, true), { mode: "tls" }), name });
      setAdded(true);
      if (wantsProblems) await sendProblemsTo(name);
    }
    onClose();
  };
  const choose = (next: string) => {
    const chosen = presets.find((each) => each.preset === next);
    const common = Object.entries(form).filter(([key]) => key === "name" || key === "comment");
    setKind(next);
    setForm({ ...firstForm(next, chosen, undefined), ...Object.fromEntries(common) });
  };
  const fieldProps = (key: string) => ({
    id: key,
    label: labels[`${kind}/${key}`] ?? labels[key] ?? key,
    value: form[key] ?? "",
    onChange: (value: string) => setForm((current) => ({ ...current, [key]: value })),
    hint: hints[`${kind}/${key}`] ?? hints[key],
    error: errors[key],
  });
  return (
    <Dialog
      title={before ? t.editOf(before.settings.name) : t.addTarget}
      attempt={state}
      submit={before ? t.save : preset ? t.addAndTest : t.add}
      ready={name !== ""}
      onSubmit={() => void attempt(save)}
      onClose={onClose}
    >
      {!before && (
        <SelectField
          id="type"
          label={t.type}
          value={kind}
          options={kinds.map((value) => ({ value, label: t.types[value] }))}
          onChange={choose}
        />
      )}
      {preset && <p className="kv-quiet">{before ? t.enterAgain : introductions[kind]}</p>}
      {fields.map((key) => {
        const props = fieldProps(key);
        if (key === "mode") {
          const modes = MODES.map((value) => ({ value, label: t.modes[value] }));
          const options = preset ? [{ value: "", label: t.modes.automatic }, ...modes] : modes;
          return <SelectField key={key} {...props} options={options} />;
        }
        if (key === "method")
          return <SelectField key={key} {...props} options={plain(["post", "put", "get"])} />;
        if (MULTILINE_FIELDS.has(key)) return <TextAreaField key={key} {...props} />;
        const secret = key === "password" || key === "token" ? { secret: "new-password" as const } : {};
        return (
          <Field
            key={`${kind}/${key}`}
            {...props}
            {...secret}
            hint={secret.secret && before && !preset ? t.keeps : props.hint}
          />
        );
      })}
      {!before && (
        <>
          <CheckField
            id="problems"
            label={t.sendProblems}
            description={t.sendProblemsText}
            checked={wantsProblems}
            onChange={setWantsProblems}
          />
          <Field {...fieldProps("name")} value={name} />
        </>
      )}
      <Field {...fieldProps("comment")} />
    </Dialog>
  );
}

/** Returns what the form shows before the user types. */
function firstForm(
  kind: string,
  preset: Preset | undefined,
  settings: TargetSettings | undefined,
): TargetForm {
  const stored = readForm(settings);
  if (!preset) return { ...DEFAULTS, ...stored };
  if (settings) return { name: settings.name, comment: stored.comment ?? "", server: stored.url ?? "" };
  const defaults = Object.fromEntries(preset.inputs.map((input) => [input.name, input.default ?? ""]));
  return kind === "ntfy" ? { ...defaults, topic: newTopic() } : defaults;
}

const isUnchanged = (form: TargetForm, first: TargetForm, fields: readonly string[]): boolean =>
  fields.every((key) => (form[key] ?? "") === (first[key] ?? ""));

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
