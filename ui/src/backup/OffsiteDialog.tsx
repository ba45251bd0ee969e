/** Adds a restic storage on a server, and lets the backup jobs copy their backups there. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { addOffsite } from "../api/backupJobs";
import { useStorageEntries } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { isComplete, NEW_PLACE, printOffsite, serverOf, SERVERS } from "./offsite";
import type { OffsiteForm, Server } from "./offsite";
import { RetentionFields } from "./RetentionFields";

const FIELDS = [
  "storage",
  "repository",
  "username",
  "server-password",
  "fingerprint",
  "password",
  "prune-backups",
];

/** `jobs` describes the jobs that get the place. */
export function OffsiteDialog({ jobs, onClose }: { jobs: readonly string[]; onClose: () => void }) {
  const t = useText();
  const { offsite: o } = t.backupJobs;
  const [form, setForm] = useState(NEW_PLACE);
  const set = (changes: Partial<OffsiteForm>) => setForm({ ...form, ...changes });
  const { errors, attempt, ...state } = useAttempt(...FIELDS);
  // An attempt that no job has accepted leaves the storage behind, too.
  const entry = useStorageEntries().data?.find(({ storage }) => storage === form.storage);
  const submit = () =>
    attempt(async () => {
      await addOffsite(entry ? { storage: form.storage } : printOffsite(form));
      onClose();
    });
  return (
    <Dialog
      title={o.add}
      attempt={state}
      submit={t.backupJobs.add}
      ready={jobs.length > 0 && (entry !== undefined || isComplete(form))}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{jobs.length > 0 ? o.text(jobs.join("; "), jobs.length) : o.noJob}</p>
      <Field
        id="storage"
        label={o.name}
        value={form.storage}
        onChange={(storage) => set({ storage })}
        hint={entry && o.exists}
        error={errors.storage}
      />
      {!entry && <NewStorage form={form} errors={errors} set={set} />}
    </Dialog>
  );
}

interface Props {
  form: OffsiteForm;
  errors: Readonly<Record<string, string>>;
  set: (changes: Partial<OffsiteForm>) => void;
}

function NewStorage({ form, errors, set }: Props) {
  const t = useText();
  const { offsite: o } = t.backupJobs;
  const words = o.servers[form.server];
  const login = form.server === "sftp" ? undefined : o.servers[form.server];
  return (
    <>
      <SelectField
        id="server"
        label={o.server}
        value={form.server}
        options={SERVERS.map((value) => ({ value, label: o.servers[value].name }))}
        onChange={(server) => set({ server: server as Server })}
      />
      <Field
        id="repository"
        label={o.address}
        value={form.address}
        onChange={(address) => set({ address, server: serverOf(address) ?? form.server })}
        placeholder={t.storageEntries.example(words.example)}
        hint={words.hint}
        error={errors.repository}
      />
      {login && (
        <div className="kv-pair">
          <Field
            id="username"
            label={login.user}
            value={form.username}
            onChange={(username) => set({ username })}
            error={errors.username}
          />
          <Field
            id="server-password"
            label={login.secret}
            secret="new-password"
            value={form.serverPassword}
            onChange={(serverPassword) => set({ serverPassword })}
            error={errors["server-password"]}
          />
        </div>
      )}
      {login && (
        <Field
          id="fingerprint"
          label={o.fingerprint}
          value={form.fingerprint}
          onChange={(fingerprint) => set({ fingerprint })}
          hint={o.fingerprintHint}
          error={errors.fingerprint}
        />
      )}
      <Field
        id="password"
        label={o.password}
        secret="new-password"
        value={form.password}
        onChange={(password) => set({ password })}
        hint={<strong>{o.passwordText}</strong>}
        error={errors.password}
      />
      <Field
        id="again"
        label={t.restic.again}
        secret="new-password"
        value={form.repeated}
        onChange={(repeated) => set({ repeated })}
        error={form.password.startsWith(form.repeated) ? undefined : t.restic.differs}
      />
      <CheckField
        id="append-only"
        label={o.appendOnly}
        description={o.appendOnlyText}
        checked={form.isAppendOnly}
        onChange={(isAppendOnly) => set({ isAppendOnly })}
      />
      {!form.isAppendOnly && (
        <FormGroup role="group" label={t.backupJobs.retention} fieldId="retention">
          <RetentionFields rules={form.rules} onChange={(rules) => set({ rules })} />
          <Help id="retention" error={errors["prune-backups"]} />
        </FormGroup>
      )}
    </>
  );
}
