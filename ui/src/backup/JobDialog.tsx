/** Adds or changes a backup job. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { useBackupDefaults } from "../api/backup";
import { addJob, changeJob, jobPath, useProposals, type BackupJob } from "../api/backupJobs";
import { usePools } from "../api/pools";
import { useDigest } from "../api/digest";
import { useStorageEntries } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField, toOptions } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { labelOf, type Cluster } from "../tree/model";
import {
  activeRules,
  FLAGS,
  hasSecondStorage,
  isComplete,
  NEW_JOB,
  printJob,
  printNewJob,
  readJob,
  readRules,
  RETENTIONS,
  SELECTION_MODES,
  TEXTS,
  type JobForm,
  type Retention,
  type Selection,
  type SelectionMode,
} from "./jobForm";
import { OffsitePlace, SecondPlace, SecondRetention, useBackupStorages } from "./JobPlaces";
import { MoreSettings } from "./MoreSettings";
import { RetentionFields } from "./RetentionFields";

interface Props {
  cluster: Cluster;
  /** The job to change; undefined to add one. */
  job?: BackupJob;
  onClose: () => void;
}

export function JobDialog({ cluster, job, onClose }: Props) {
  const { backupJobs: t } = useText();
  const [before] = useState(job && readJob(job));
  const storages = useBackupStorages()?.map((each) => each.storage);
  const [draft, setDraft] = useState<JobForm>(before ?? NEW_JOB);
  const [id, setId] = useState("");
  const storage = draft.values.storage ?? storages?.[0] ?? "";
  const [choseRetention, setChoseRetention] = useState(job !== undefined);
  const entry = useStorageEntries().data?.find((row) => row.storage === storage);
  // A new job's proposal must not prune more than somebody has set for the storage.
  const proposed = entry?.["prune-backups"] ? "storage" : NEW_JOB.retention;
  const retention = choseRetention ? draft.retention : proposed;
  const [choseSettings, setChoseSettings] = useState(job !== undefined);
  const usual = draft.values.dumpdir ? "" : "1";
  const settings = choseSettings ? (draft.values.settings ?? "") : usual;
  const [choseSecond, setChoseSecond] = useState(job !== undefined);
  const proposals = useProposals();
  const secondNode = usual && (proposals?.second_nodes[storage] ?? "");
  const second: JobForm["values"] = choseSecond ? {} : { "second-node": secondNode };
  const form: JobForm = { ...draft, retention, values: { ...draft.values, storage, settings, ...second } };
  const { errors, attempt, ...state } = useAttempt(
    "id",
    "vmid",
    "exclude",
    "pool",
    "prune-backups",
    ...FLAGS,
    ...TEXTS,
  );
  const storageRetention = useStorageRetention(storage);
  const withDigest = useDigest(job && jobPath(job.id));
  const set = (changes: Partial<JobForm>) => setDraft({ ...form, ...changes });
  const submit = () =>
    attempt(async () => {
      const parameters = before ? printJob(form, before) : printNewJob(form, secondNode);
      if (!job) await addJob(id === "" ? parameters : { ...parameters, id });
      else if (Object.keys(parameters).length > 0)
        await withDigest((digest) => changeJob(job.id, { ...parameters, digest }));
      onClose();
    });
  const node = form.values.node || cluster.nodes.find(({ state }) => state === "online")?.name;
  const defaults: JobForm["values"] = useBackupDefaults(node, storage);
  const fieldProps = (name: string) => ({
    id: name,
    value: form.values[name] || (defaults[name] ?? ""),
    onChange: (value: string) => set({ values: { ...form.values, [name]: value } }),
    error: errors[name],
  });
  const flagProps = (name: string) => ({
    id: name,
    checked: form.values[name] === "1",
    onChange: (on: boolean) => set({ values: { ...form.values, [name]: on ? "1" : "" } }),
  });
  const placeProps = {
    values: form.values,
    errors,
    onChange: (changes: JobForm["values"]) => set({ values: { ...form.values, ...changes } }),
  };
  const testDays = Number(form.values["restore-test-days"]);
  return (
    <Dialog
      title={before ? t.editTitle : t.addTitle}
      attempt={state}
      submit={before ? t.save : t.add}
      ready={isComplete(form)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <GuestSelection label={t.choice} cluster={cluster} form={form} errors={errors} onChange={set} />
      <ScheduleField {...fieldProps("schedule")} common={t.schedules} />
      <SelectField
        {...fieldProps("storage")}
        label={t.storage}
        options={plain(storages ?? [])}
        error={errors.storage ?? (storages?.length === 0 ? t.noStorage : undefined)}
      />
      <SecondPlace
        {...placeProps}
        cluster={cluster}
        onChange={(changes) => {
          setChoseSecond(true);
          placeProps.onChange(changes);
        }}
      />
      <OffsitePlace {...placeProps} />
      <SelectField
        id="retention"
        label={t.retention}
        value={form.retention}
        options={RETENTIONS.map((value) => ({ value, label: t.retentions[value] }))}
        onChange={(chosen) => {
          setChoseRetention(true);
          set({ retention: chosen as Retention });
        }}
        hint={{ storage: storageRetention, rules: t.prunesOwn, all: undefined }[form.retention]}
        error={errors["prune-backups"]}
      />
      {form.retention === "rules" && (
        <RetentionFields rules={form.rules} onChange={(rules) => set({ rules })} />
      )}
      <CheckField
        {...flagProps("settings")}
        label={t.settings.label}
        description={t.settings.text}
        onChange={(isOn) => {
          setChoseSettings(true);
          flagProps("settings").onChange(isOn);
        }}
      />
      <CheckField
        {...flagProps("restore-test")}
        label={testDays > 0 ? t.restoreTestEvery(testDays) : t.restoreTestLabel}
        description={t.restoreTestText}
      />
      <SelectField
        {...fieldProps("node")}
        label={t.node}
        options={[{ value: "", label: t.allNodes }, ...plain(cluster.nodes.map(({ name }) => name))]}
        hint={t.nodeHint}
      />
      <SelectField {...fieldProps("mode")} label={t.mode} options={toOptions(t.modes)} />
      <CheckField
        id="enabled"
        label={t.enabled}
        checked={form.enabled}
        onChange={(enabled) => set({ enabled })}
      />
      <Field {...fieldProps("comment")} label={t.comment} />
      <MoreSettings fieldProps={fieldProps} flagProps={flagProps} errors={errors}>
        {form.values["restore-test"] === "1" && (
          <Field {...fieldProps("restore-test-days")} holds="whole" label={t.restoreTestDays} />
        )}
        {hasSecondStorage(form.values) && <SecondRetention {...placeProps} />}
        {!before && <Field id="id" label={t.id} value={id} onChange={setId} error={errors.id} />}
      </MoreSettings>
    </Dialog>
  );
}

/** Says how many backups a storage keeps by its own rules. */
function useStorageRetention(storage: string): string | undefined {
  const { backupJobs: t } = useText();
  const entry = useStorageEntries().data?.find((row) => row.storage === storage);
  const rules = readRules(entry?.["prune-backups"]);
  const counts = activeRules(rules).map((rule) => `${t.rules[rule]} ${rules[rule]}`);
  return entry && t.storageKeeps(storage, counts.join(", ") || t.retentions.all);
}

interface PartProps<Form> {
  cluster: Cluster;
  form: Form;
  errors: Readonly<Record<string, string>>;
  onChange: (changes: Partial<Form>) => void;
}

/** Selects a job's VMs. */
export function GuestSelection(props: PartProps<Selection> & { label: string }) {
  const { label, cluster, form, errors, onChange } = props;
  const { backupJobs: t } = useText();
  const pools = usePools().data ?? [];
  const { choice, vmids } = form;
  const guestLabels = new Map(cluster.guests.map((guest) => [String(guest.vmid), labelOf(guest)]));
  return (
    <>
      <SelectField
        id="choice"
        label={label}
        value={choice}
        options={SELECTION_MODES.map((value) => ({ value, label: t.choices[value] }))}
        onChange={(next) => onChange({ choice: next as SelectionMode })}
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
            {[...new Set([...guestLabels.keys(), ...vmids])].map((vmid) => (
              <CheckField
                key={vmid}
                id={`vm-${vmid}`}
                label={guestLabels.get(vmid) ?? vmid}
                checked={vmids.includes(vmid)}
                onChange={(on) =>
                  onChange({ vmids: on ? [...vmids, vmid] : vmids.filter((other) => other !== vmid) })
                }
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
  /** The labels of the schedules to pick from. */
  common: Readonly<Record<string, string>>;
  value: string;
  onChange: (value: string) => void;
  error: string | undefined;
}

/** Lets the user pick a common schedule, or type any calendar event. */
export function ScheduleField({ id, common, value, onChange, error }: ScheduleProps) {
  const { backupJobs: t } = useText();
  const [isCustom, setCustom] = useState(!(value in common));
  return (
    <>
      <SelectField
        id="times"
        label={t.schedule}
        value={isCustom ? "" : value}
        options={[...toOptions(common), { value: "", label: t.otherSchedule }]}
        onChange={(next) => {
          setCustom(next === "");
          if (next !== "") onChange(next);
        }}
        error={isCustom ? undefined : error}
      />
      {isCustom && (
        <Field
          id={id}
          label={t.calendar}
          value={value}
          onChange={onChange}
          hint={t.calendarHint}
          error={error}
        />
      )}
    </>
  );
}
