/** Adds or changes a backup job. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { addJob, changeJob, jobPath, usePools, type BackupJob } from "../api/backupJobs";
import { useDigest } from "../api/digest";
import { useStorageEntries } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField, type Option } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import type { Cluster } from "../tree/model";
import { CHOICES, FLAGS, isComplete, NEW_JOB, printJob, readJob, RETENTIONS, RULES, TEXTS, type Choice, type JobForm, type Retention } from "./jobForm";
import { MoreSettings } from "./MoreSettings";

interface Props {
  cluster: Cluster;
  /** The job to change; undefined to add one. */
  job?: BackupJob;
  onClose: () => void;
}

export function JobDialog({ cluster, job, onClose }: Props) {
  const { backupJobs: t } = useText();
  const [before] = useState(job && readJob(job));
  const places = usePlaces();
  const [opened, setForm] = useState<JobForm>(before ?? NEW_JOB);
  const [id, setId] = useState("");
  const storage = opened.values.storage ?? places?.[0] ?? "";
  const form: JobForm = { ...opened, values: { ...opened.values, storage } };
  const { errors, attempt, ...state } = useAttempt("id", "vmid", "exclude", "pool", "prune-backups", ...FLAGS, ...TEXTS);
  const guarded = useDigest(job && jobPath(job.id));
  const set = (part: Partial<JobForm>) => setForm({ ...form, ...part });
  const submit = () =>
    attempt(async () => {
      const wanted = printJob(form, before);
      if (!job) await addJob(id === "" ? wanted : { ...wanted, id });
      else if (Object.keys(wanted).length > 0) await guarded((digest) => changeJob(job.id, { ...wanted, digest }));
      onClose();
    });
  const of = (name: string) => ({
    id: name,
    value: form.values[name] ?? "",
    onChange: (value: string) => set({ values: { ...form.values, [name]: value } }),
    error: errors[name],
  });
  const flag = (name: string) => ({
    id: name,
    checked: form.values[name] === "1",
    onChange: (on: boolean) => set({ values: { ...form.values, [name]: on ? "1" : "" } }),
  });
  return (
    <Dialog
      title={before ? t.editTitle : t.addTitle}
      attempt={state}
      submit={before ? t.save : t.add}
      ready={isComplete(form)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Guests cluster={cluster} form={form} errors={errors} onChange={set} />
      <Schedule {...of("schedule")} />
      <SelectField
        {...of("storage")}
        label={t.storage}
        options={plain(places ?? [])}
        error={errors.storage ?? (places?.length === 0 ? t.noStorage : undefined)}
      />
      <SelectField
        id="retention"
        label={t.retention}
        value={form.retention}
        options={RETENTIONS.map((value) => ({ value, label: t.retentions[value] }))}
        onChange={(retention) => set({ retention: retention as Retention })}
        error={errors["prune-backups"]}
      />
      {form.retention === "rules" && (
        <div className="kv-rules">
          {RULES.map((rule) => (
            <Field
              key={rule}
              id={rule}
              holds="whole"
              label={t.rules[rule]}
              value={form.rules[rule] ?? ""}
              onChange={(number) => set({ rules: { ...form.rules, [rule]: number } })}
            />
          ))}
        </div>
      )}
      <CheckField {...flag("restore-test")} label={t.restoreTestLabel} description={t.restoreTestText} />
      <SelectField
        {...of("node")}
        label={t.node}
        options={[{ value: "", label: t.allNodes }, ...plain(cluster.nodes.map(({ name }) => name))]}
        hint={t.nodeHint}
      />
      <SelectField {...of("mode")} label={t.mode} options={named(t.modes)} />
      <CheckField id="enabled" label={t.enabled} checked={form.enabled} onChange={(enabled) => set({ enabled })} />
      <Field {...of("comment")} label={t.comment} />
      <MoreSettings of={of} flag={flag} errors={errors}>
        {!before && <Field id="id" label={t.id} value={id} onChange={setId} error={errors.id} />}
      </MoreSettings>
    </Dialog>
  );
}

/** Returns the storages that accept backups; undefined until the server has answered. */
function usePlaces(): readonly string[] | undefined {
  const entries = useStorageEntries().data;
  return entries?.filter(({ content, disable }) => !disable && content.split(",").includes("backup")).map(({ storage }) => storage);
}

const named = (words: Readonly<Record<string, string>>): Option[] => Object.entries(words).map(([value, label]) => ({ value, label }));

interface GuestsProps {
  cluster: Cluster;
  form: JobForm;
  errors: Readonly<Record<string, string>>;
  onChange: (part: Partial<JobForm>) => void;
}

/** Selects the VMs to back up. */
function Guests({ cluster, form, errors, onChange }: GuestsProps) {
  const { backupJobs: t } = useText();
  const pools = usePools().data ?? [];
  const { choice, vmids } = form;
  const known = new Map(cluster.guests.map(({ vmid, name }) => [String(vmid), `${vmid} ${name}`]));
  return (
    <>
      <SelectField
        id="choice"
        label={t.choice}
        value={choice}
        options={CHOICES.map((value) => ({ value, label: t.choices[value] }))}
        onChange={(next) => onChange({ choice: next as Choice })}
      />
      {choice === "pool" && (
        <SelectField
          id="pool"
          label={t.pool}
          value={form.pool}
          options={[{ value: "", label: "" }, ...plain(pools.map(({ poolid }) => poolid))]}
          onChange={(pool) => onChange({ pool })}
          error={errors.pool}
        />
      )}
      {(choice === "exclude" || choice === "vmid") && (
        <FormGroup role="group" label={choice === "vmid" ? t.these : t.leftOut} fieldId="vmids">
          <div className="kv-choices">
            {[...new Set([...known.keys(), ...vmids])].map((vmid) => (
              <CheckField
                key={vmid}
                id={`vm-${vmid}`}
                label={known.get(vmid) ?? vmid}
                checked={vmids.includes(vmid)}
                onChange={(on) => onChange({ vmids: on ? [...vmids, vmid] : vmids.filter((each) => each !== vmid) })}
              />
            ))}
          </div>
          <Help id="vmids" error={errors.vmid ?? errors.exclude} />
        </FormGroup>
      )}
    </>
  );
}

interface ScheduleProps {
  id: string;
  value: string;
  onChange: (value: string) => void;
  error: string | undefined;
}

/** Lets the user pick a common schedule, or type any calendar event. */
function Schedule({ id, value, onChange, error }: ScheduleProps) {
  const { backupJobs: t } = useText();
  const [isOther, setOther] = useState(!(value in t.schedules));
  return (
    <>
      <SelectField
        id="times"
        label={t.schedule}
        value={isOther ? "" : value}
        options={[...named(t.schedules), { value: "", label: t.otherSchedule }]}
        onChange={(next) => {
          setOther(next === "");
          if (next !== "") onChange(next);
        }}
        error={isOther ? undefined : error}
      />
      {isOther && <Field id={id} label={t.calendar} value={value} onChange={onChange} hint={t.calendarHint} error={error} />}
    </>
  );
}
