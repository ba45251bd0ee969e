/** A guest's cloud-init settings. They can be edited, and written to a new drive. */

import { useState, type ReactNode } from "react";
import { Alert, Button, FormGroup, TextArea } from "@patternfly/react-core";
import { renewCloudInit, setOptions, useCloudInit, usePending } from "../api/guest";
import { Edited } from "../guest/Edited";
import { hasCloudInit, nextSettingsOf } from "../hardware/model";
import { useText } from "../i18n/text";
import { Setting, Settings, PendingValue } from "../options/Settings";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Failure, Field, Help, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import type { Guest } from "../tree/model";
import {
  isOutdated,
  summarizeKeys,
  printAddresses,
  printKeys,
  readAddresses,
  readKeys,
  rowsOf,
  type CloudRow,
} from "./model";

export default function CloudInitTab({ guest, refused }: { guest: Guest; refused: string | undefined }) {
  const t = useText();
  const pending = usePending(guest);
  const drive = useCloudInit(guest.node, guest.vmid);
  const [editedKey, setEditedKey] = useState<string>();
  const { attempt, failure, working } = useAttempt();
  const error = pending.error ?? drive.error;
  if (pending.data === undefined || drive.data === undefined) {
    return <Loading error={error} />;
  }
  const settings = nextSettingsOf(pending.data);
  const hasDrive = hasCloudInit(pending.data);
  const disabled = refused !== undefined || guest.state === "template";
  return (
    <Panel
      title={t.tab.cloudinit}
      aside={
        hasDrive && (
          <Button
            size="sm"
            variant="secondary"
            isDisabled={refused !== undefined || working}
            onClick={() => void attempt(() => renewCloudInit(guest.node, guest.vmid))}
          >
            {t.cloudinit.renew}
          </Button>
        )
      }
    >
      <Failure text={failure} />
      {!hasDrive && <Alert isInline variant="info" title={t.cloudinit.noDrive} />}
      {hasDrive && isOutdated(drive.data) && (
        <Alert isInline isPlain variant="info" title={t.cloudinit.old} />
      )}
      <Settings>
        {rowsOf(settings, hasDrive ? drive.data : []).map((row) => (
          <Setting
            key={row.key}
            name={label(row.key, t)}
            isPending={row.pending !== undefined || row.deleted}
            isDisabled={disabled}
            onEdit={() => setEditedKey(row.key)}
          >
            <Value row={row} />
          </Setting>
        ))}
      </Settings>
      {editedKey && (
        <EditDialog
          guest={guest}
          name={editedKey}
          settings={settings}
          onClose={() => setEditedKey(undefined)}
        />
      )}
    </Panel>
  );
}

type Dictionary = ReturnType<typeof useText>;

function label(key: string, t: Dictionary): string {
  const nicIndex = /^ipconfig(\d+)$/.exec(key)?.[1];
  return nicIndex === undefined
    ? ((t.cloudinit.names as Record<string, string>)[key] ?? key)
    : t.cloudinit.addressesOf(`net${nicIndex}`);
}

function Value({ row }: { row: CloudRow }) {
  const t = useText();
  const format = (value: string | undefined): string => {
    if (row.key === "ciupgrade") return value === "0" ? t.options.no : t.options.yes;
    if (value === undefined || value === "") return "–";
    return row.key === "sshkeys" ? summarizeKeys(value) : value;
  };
  if (row.pending === undefined && !row.deleted) return <span>{format(row.value)}</span>;
  return <PendingValue current={format(row.value)} next={format(row.deleted ? undefined : row.pending)} />;
}

interface EditProps {
  guest: Guest;
  name: string;
  settings: Readonly<Record<string, string>>;
  onClose: () => void;
}

function EditDialog({ guest, name, settings, onClose }: EditProps) {
  const t = useText();
  const before = settings[name] ?? "";
  const initial = name === "sshkeys" ? readKeys(before) : name === "cipassword" ? "" : before;
  const [value, setValue] = useState(initial);
  const { errors, attempt, ...state } = useAttempt(name);
  const text = name === "sshkeys" ? printKeys(value) : value;
  const submit = () =>
    attempt(async () => {
      const deletion = name in settings ? { delete: name } : {};
      await setOptions(guest, {
        ...(text === "" ? deletion : { [name]: text }),
        digest: settings.digest,
      });
      onClose();
    });
  const error = errors[name];
  const title = label(name, t);
  return (
    <Dialog
      title={t.options.editOf(title)}
      attempt={state}
      submit={t.hardware.save}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {renderField({ name, title, value, error, onChange: setValue }, t)}
      <Edited settings={settings} names={[name]} format={name === "sshkeys" ? readKeys : undefined} />
    </Dialog>
  );
}

interface FieldProps {
  name: string;
  title: string;
  value: string;
  error: string | undefined;
  onChange: (value: string) => void;
}

function renderField({ name, title, value, error, onChange }: FieldProps, t: Dictionary): ReactNode {
  const hint = (t.cloudinit.hints as Record<string, string>)[name];
  if (name.startsWith("ipconfig")) return <AddressFields value={value} error={error} onChange={onChange} />;
  if (name === "ciupgrade") {
    return (
      <CheckField
        id={name}
        label={title}
        checked={value !== "0"}
        onChange={(on) => onChange(on ? "1" : "0")}
      />
    );
  }
  if (name === "sshkeys") {
    return (
      <FormGroup label={title} fieldId={name}>
        <TextArea
          id={name}
          value={value}
          rows={6}
          resizeOrientation="vertical"
          spellCheck={false}
          onChange={(_, text) => onChange(text)}
        />
        <Help id={name} hint={hint} error={error} />
      </FormGroup>
    );
  }
  const secret = name === "cipassword" ? { secret: "new-password" as const } : {};
  return (
    <Field id={name} label={title} value={value} onChange={onChange} hint={hint} error={error} {...secret} />
  );
}

function AddressFields({ value, error, onChange }: Pick<FieldProps, "value" | "error" | "onChange">) {
  const t = useText();
  const [form, setForm] = useState(readAddresses(value));
  const set = (changes: Partial<typeof form>) => {
    const next = { ...form, ...changes };
    setForm(next);
    onChange(printAddresses(next));
  };
  const { ways } = t.cloudinit;
  const options = (names: readonly (keyof typeof ways)[]) =>
    names.map((mode) => ({ value: mode, label: ways[mode] }));
  return (
    <>
      <SelectField
        id="how4"
        label="IPv4"
        value={form.mode4}
        options={options(["none", "dhcp", "static"])}
        onChange={(mode) => set({ mode4: mode as typeof form.mode4 })}
        error={error}
      />
      {form.mode4 === "static" && (
        <div className="kv-pair">
          <Field
            id="ip"
            label={t.network.cidr}
            value={form.ip}
            onChange={(ip) => set({ ip })}
            hint={t.network.cidrHint}
            isRequired
          />
          <Field id="gw" label={t.network.gateway} value={form.gw} onChange={(gw) => set({ gw })} />
        </div>
      )}
      <SelectField
        id="how6"
        label="IPv6"
        value={form.mode6}
        options={options(["none", "dhcp", "auto", "static"])}
        onChange={(mode) => set({ mode6: mode as typeof form.mode6 })}
      />
      {form.mode6 === "static" && (
        <div className="kv-pair">
          <Field
            id="ip6"
            label={t.network.cidr6}
            value={form.ip6}
            onChange={(ip6) => set({ ip6 })}
            isRequired
          />
          <Field id="gw6" label={t.network.gateway6} value={form.gw6} onChange={(gw6) => set({ gw6 })} />
        </div>
      )}
    </>
  );
}
