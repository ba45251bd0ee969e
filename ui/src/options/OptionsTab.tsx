/**
 * A guest's options. Each has a small dialog.
 * Values that apply at the next start are shown beside the present ones.
 */

import { useState, type ReactNode } from "react";
import { Button, Checkbox, FormGroup, TextArea } from "@patternfly/react-core";
import { setOptions, usePending, type PendingRow } from "../api/guest";
import { previewSettings } from "../api/previews";
import { Edited } from "../guest/Edited";
import { printProperties, readProperties } from "../guest/properties";
import { splitTags } from "../guest/tagList";
import { nextSettingsOf } from "../hardware/model";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import type { Guest } from "../tree/model";
import {
  bootDevices,
  bootOrder,
  defaultOf,
  FEATURES,
  isOn,
  OPTION_GROUPS,
  OPTIONS,
  withFlag,
  type OptionKey,
  type OptionRow,
} from "./model";
import { Setting, Settings, PendingValue } from "./Settings";
import { StartOrder, startOrderText } from "./StartOrder";
import { layoutName, layoutNames, systemName, systemNames } from "./systems";

export default function OptionsTab({ guest, refused }: { guest: Guest; refused: string | undefined }) {
  const t = useText();
  const pending = usePending(guest);
  const [editedKey, setEditedKey] = useState<OptionKey>();
  if (pending.data === undefined) return <Loading error={pending.error} />;
  const rows = new Map(pending.data.map((row) => [row.key, row]));
  const nextSettings = nextSettingsOf(pending.data);
  return (
    <Panel title={t.tab.options}>
      <div className="kv-groups">
        {OPTION_GROUPS.map((group) => (
          <div key={group}>
            <h3>{t.options.groups[group]}</h3>
            <Settings>
              {OPTIONS[guest.type]
                .filter((option) => option.group === group)
                .map((option) => (
                  <Setting
                    key={option.key}
                    name={t.options.names[option.key]}
                    isDisabled={refused !== undefined}
                    onEdit={() => setEditedKey(option.key)}
                  >
                    <Value option={option} row={rows.get(option.key)} settings={nextSettings} />
                  </Setting>
                ))}
            </Settings>
          </div>
        ))}
      </div>
      {editedKey && (
        <OptionDialog
          guest={guest}
          name={editedKey}
          settings={nextSettings}
          onClose={() => setEditedKey(undefined)}
        />
      )}
    </Panel>
  );
}

interface ValueProps {
  option: OptionRow;
  row: PendingRow | undefined;
  settings: Readonly<Record<string, string>>;
}

function Value({ option, row, settings }: ValueProps) {
  const t = useText();
  const format = (value: string | number | undefined): string => {
    const text = value === undefined ? undefined : String(value);
    if (option.kind === "flag")
      return isOn(text, defaultOf(option, settings.ostype)) ? t.options.yes : t.options.no;
    if (option.kind === "boot")
      return (
        (text ?? bootOrder(bootDevices(settings)))
          .replace(/^order=/, "")
          .split(";")
          .filter(Boolean)
          .join(", ") || "–"
      );
    if (option.kind === "startup") return startOrderText(text, t);
    if (option.key === "machine.layout") return layoutName(text);
    if (option.kind === "variables") return text?.replaceAll("\0", "\n") ?? "–";
    if (option.key === "tags") return splitTags(text).join(", ") || "–";
    if (option.key === "ostype" && text !== undefined) return systemName(text, t);
    return text === undefined || text.trim() === "" ? "–" : text.trim();
  };
  if (row?.pending === undefined && !row?.delete)
    return <span className="kv-notes">{format(row?.value)}</span>;
  return <PendingValue current={format(row.value)} next={format(row.delete ? undefined : row.pending)} />;
}

interface DialogProps {
  guest: Guest;
  name: OptionKey;
  settings: Readonly<Record<string, string>>;
  onClose: () => void;
}

function OptionDialog({ guest, name, settings, onClose }: DialogProps) {
  const t = useText();
  const option: OptionRow = OPTIONS[guest.type].find(({ key }) => key === name) ?? {
    key: name,
    group: "system",
    kind: "text",
  };
  const label = t.options.names[name];
  const before = settings[name];
  const [value, setValue] = useState(before ?? "");
  const { errors, attempt, ...state } = useAttempt(name);
  const submit = () =>
    attempt(async (ask) => {
      const deletion = value === "" && name in settings ? { delete: name } : {};
      const changes = value === "" ? deletion : { [name]: value };
      ask(await previewSettings(guest, changes));
      await setOptions(guest, { ...changes, digest: settings.digest });
      onClose();
    });
  const error = errors[name];
  const lines = (separator: string) => (
    <FormGroup label={label} fieldId={name}>
      <TextArea
        id={name}
        value={value.replaceAll(separator, "\n")}
        rows={8}
        resizeOrientation="vertical"
        onChange={(_, text) => setValue(text.replaceAll("\n", separator))}
      />
      <Help id={name} hint={hintOf(name, t.options.hints)} error={error} />
    </FormGroup>
  );
  const fields: Record<OptionRow["kind"], () => ReactNode> = {
    text: () => (
      <Field
        id={name}
        label={label}
        value={value}
        onChange={setValue}
        hint={hintOf(name, t.options.hints)}
        error={error}
      />
    ),
    notes: () => lines("\n"),
    variables: () => lines("\0"),
    features: () => <Features value={value} error={error} onChange={setValue} />,
    startup: () => <StartOrder value={value} error={error} onChange={setValue} />,
    flag: () => (
      <CheckField
        id={name}
        label={label}
        checked={isOn(value || undefined, defaultOf(option, settings.ostype))}
        onChange={(on) => setValue(withFlag(before, on))}
      />
    ),
    choice: () => (
      <SelectField
        id={name}
        label={label}
        value={value}
        options={[
          { value: "", label: t.hardware.standard },
          ...(name === "ostype"
            ? systemNames(t)
            : (name === "cmode" ? plain : layoutNames)(option.choices ?? [])),
        ]}
        onChange={setValue}
        hint={
          value === "win11" && !(settings.bios === "ovmf" && "tpmstate0" in settings)
            ? t.options.lacksParts
            : hintOf(name, t.options.hints)
        }
        error={error}
      />
    ),
    boot: () => <BootOrder value={value} settings={settings} onChange={setValue} />,
  };
  return (
    <Dialog
      title={t.options.editOf(label)}
      attempt={state}
      submit={t.hardware.save}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {fields[option.kind]()}
      <Edited settings={settings} names={[name]} />
      {option.kind === "flag" || option.kind === "boot" ? <Help id={`${name}-said`} error={error} /> : null}
    </Dialog>
  );
}

function hintOf(name: string, hints: Readonly<Record<string, string>>): string | undefined {
  return hints[name];
}

/** Switches a container's features. Others that the setting has, such as `mount`, are kept. */
function Features({ value, error, onChange }: Omit<BootProps, "settings"> & { error: string | undefined }) {
  const t = useText();
  const features = readProperties(value, "");
  return (
    <FormGroup role="group" label={t.options.names.features} fieldId="features">
      {FEATURES.map((name) => (
        <CheckField
          key={name}
          id={name}
          label={name}
          description={t.options.features[name]}
          checked={isOn(features[name], "0")}
          onChange={(on) => onChange(printProperties({ ...features, [name]: on ? "1" : "" }, ""))}
        />
      ))}
      <Help id="features" error={error} />
    </FormGroup>
  );
}

interface BootProps {
  value: string;
  settings: Readonly<Record<string, string>>;
  onChange: (value: string) => void;
}

function BootOrder({ value, settings, onChange }: BootProps) {
  const t = useText();
  const [devices, setDevices] = useState(() => bootDevices({ ...settings, boot: value }));
  const change = (next: typeof devices) => {
    setDevices(next);
    onChange(bootOrder(next));
  };
  const move = (index: number, offset: number) => {
    const next = [...devices];
    const [moved] = next.splice(index, 1);
    if (moved) next.splice(index + offset, 0, moved);
    change(next);
  };
  return (
    <ol className="kv-boot" aria-label={t.options.names.boot}>
      {devices.map(({ key, on }, index) => (
        <li key={key}>
          <Checkbox
            id={`boot-${key}`}
            label={key}
            isChecked={on}
            onChange={(_, next) =>
              change(devices.map((device) => (device.key === key ? { key, on: next } : device)))
            }
          />
          <span className="kv-quiet kv-mono">{settings[key]?.split(",")[0]}</span>
          <Button
            size="sm"
            variant="plain"
            aria-label={t.options.up(key)}
            isDisabled={index === 0}
            onClick={() => move(index, -1)}
          >
            ↑
          </Button>
          <Button
            size="sm"
            variant="plain"
            aria-label={t.options.down(key)}
            isDisabled={index === devices.length - 1}
            onClick={() => move(index, 1)}
          >
            ↓
          </Button>
        </li>
      ))}
    </ol>
  );
}
