/** Adds, changes or removes a snapshot job. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import { addJob, changeJob, clearJob, jobPath, removeJob, type SnapshotJob } from "../api/snapshotJobs";
import { GuestSelection, ScheduleField } from "../backup/JobDialog";
import { RetentionFields } from "../backup/RetentionFields";
import { useSnapshotJobText } from "../i18n/snapshotJobs";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { withoutDefaults } from "../shell/values";
import type { Cluster } from "../tree/model";
import { DEFAULTS, isComplete, newJob, printJob, readJob, type JobForm } from "./jobForm";

interface Props {
  cluster: Cluster;
  onClose: () => void;
}

/** Changes `job`, or else adds a job to `jobs`. */
export function JobDialog(props: Props & { jobs: readonly SnapshotJob[]; job?: SnapshotJob }) {
  const { cluster, jobs, job, onClose } = props;
  const { backupJobs: shared } = useText();
  const t = useSnapshotJobText();
  const [before] = useState(job && readJob(job));
  const [form, setForm] = useState(before ?? newJob(jobs));
  const set = (changes: Partial<JobForm>) => setForm({ ...form, ...changes });
  const { errors, attempt, ...state } = useAttempt(
    "id",
    "vmid",
    "exclude",
    "pool",
    "schedule",
    "prune-snapshots",
  );
  const withDigest = useDigest(job && jobPath(job.id));
  const submit = () =>
    attempt(async () => {
      const settings = printJob(form, before);
      if (job) await withDigest((digest) => changeJob(job.id, { ...settings, digest }));
      else await addJob({ ...withoutDefaults(settings, DEFAULTS), id: form.id });
      onClose();
    });
  return (
    <Dialog
      title={job ? t.editTitle : t.addTitle}
      attempt={state}
      submit={job ? shared.save : shared.add}
      ready={isComplete(form)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!job && <p className="kv-quiet">{t.costs}</p>}
      <GuestSelection label={shared.guests} cluster={cluster} form={form} errors={errors} onChange={set} />
      <ScheduleField
        id="schedule"
        common={t.schedules}
        value={form.schedule}
        onChange={(schedule) => set({ schedule })}
        error={errors.schedule}
      />
      <FormGroup role="group" label={t.retention} fieldId="retention">
        <RetentionFields rules={form.rules} onChange={(rules) => set({ rules })} />
        <Help id="retention" hint={t.retentionHint} error={errors["prune-snapshots"]} />
      </FormGroup>
      {!job && (
        <Field
          id="id"
          label={t.name}
          value={form.id}
          onChange={(id) => set({ id })}
          hint={t.nameHint}
          error={errors.id}
        />
      )}
    </Dialog>
  );
}

/** Returns the names of the nodes that have guests, and are online or not. */
export const nodesWithGuests = ({ nodes, guests }: Cluster, isOnline: boolean): string[] =>
  nodes
    .filter(
      ({ name, state }) => (state === "online") === isOnline && guests.some(({ node }) => node === name),
    )
    .map(({ name }) => name);

export function RemoveDialog({ cluster, job, name, onClose }: Props & { job: SnapshotJob; name: string }) {
  const { backupJobs: shared } = useText();
  const t = useSnapshotJobText();
  const [clears, setClears] = useState(false);
  const { attempt, ...state } = useAttempt();
  const offline = nodesWithGuests(cluster, false).join(", ");
  const submit = () =>
    attempt(async () => {
      // The job goes last, so that it is still listed if a node refuses.
      if (clears) await Promise.all(nodesWithGuests(cluster, true).map((node) => clearJob(node, job.id)));
      await removeJob(job.id);
      onClose();
    });
  return (
    <Dialog
      title={shared.removeAsk(name)}
      affects={{ type: "snapshot-job", id: job.id }}
      attempt={state}
      submit={shared.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.removeText}</p>
      {job.snapshots ? (
        <CheckField id="clear" label={t.clear(job.snapshots)} checked={clears} onChange={setClears} />
      ) : null}
      {clears && offline && <p>{t.offline(offline)}</p>}
    </Dialog>
  );
}
