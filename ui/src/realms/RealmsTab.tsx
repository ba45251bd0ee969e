/** Users and rights → Realms: the realms for logins, and the jobs that sync them with their directories. */

import { useState } from "react";
import { useRealms } from "../api/live";
import {
  addSyncJob,
  changeSyncJob,
  removeSyncJob,
  switchSyncJob,
  syncNow,
  useSyncJobs,
  type SyncJob,
} from "../api/realms";
import { useRights } from "../api/rights";
import type { Realm } from "../api/types";
import { useLanguage, useText } from "../i18n/text";
import { moment } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField, toOptions } from "../shell/fields";
import { Failure, Field, useAttempt } from "../shell/form";
import { RowMenu } from "../shell/Menu";
import { Act, Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import { RealmList } from "./RealmList";

const DIRECTORY_TYPES = ["ldap", "ad"];
const VANISHED = ["entry", "acl", "properties"] as const;

export function RealmsTab({ cluster }: { cluster: Cluster }) {
  const realms = useRealms().data ?? [];
  const seesJobs = useRights()("/", "Sys.Audit");
  return (
    <div className="kv-stack">
      <RealmList cluster={cluster} />
      {seesJobs && <SyncJobs directories={realms.filter(({ type }) => DIRECTORY_TYPES.includes(type))} />}
    </div>
  );
}

function SyncJobs({ directories }: { directories: readonly Realm[] }) {
  const { t, language } = useLanguage();
  const jobs = useSyncJobs();
  const hasRight = useRights();
  const { follow, show } = useTaskFocus();
  const { failure, attempt } = useAttempt();
  const [dialog, setDialog] = useState<{ job?: SyncJob }>();
  const missingRight = ["Realm.AllocateUser", "User.Modify"].find(
    (name) => !hasRight(name === "User.Modify" ? "/access/groups" : "/access/realm", name),
  );
  const refused = missingRight && t.rights.lacks(missingRight);
  const formatTime = (seconds: number | undefined) => (seconds ? moment(seconds, language, new Date()) : "–");
  const action = (name: string, run: () => Promise<void>) => ({
    name,
    refused,
    run: () => void attempt(run),
  });
  return (
    <Panel
      title={t.realms.jobs}
      aside={
        <Act
          name={t.realms.add}
          refused={refused ?? (directories.length === 0 ? t.realms.noDirectory : undefined)}
          onClick={() => setDialog({})}
        />
      }
    >
      <Failure text={failure ?? jobs.error ?? undefined} />
      {jobs.data?.length === 0 && <p className="kv-quiet">{t.realms.none}</p>}
      {jobs.data && jobs.data.length > 0 && (
        <Table
          columns={[
            t.realms.job,
            t.realms.realm,
            t.realms.schedule,
            wide(t.realms.lastRun),
            wide(t.realms.nextRun),
          ]}
        >
          {jobs.data.map((job) => (
            <tr key={job.id}>
              <th scope="row">
                {job.id}
                <Trouble of={job} />
              </th>
              <td>{job.realm}</td>
              <td className="kv-mono">{job.schedule}</td>
              <td className="kv-wide">{formatTime(job["last-run"])}</td>
              <td className="kv-wide">{job.enabled ? formatTime(job["next-run"]) : t.realms.off}</td>
              <RowMenu
                name={job.id}
                actions={[
                  { name: t.ha.edit, refused, run: () => setDialog({ job }) },
                  action(t.realms.dryRun, async () => show(await syncNow(job, true))),
                  action(t.realms.run, async () => follow(await syncNow(job, false))),
                  action(job.enabled ? t.realms.disable : t.realms.enable, () => switchSyncJob(job)),
                  action(t.account.remove, () => removeSyncJob(job.id)),
                ]}
              />
            </tr>
          ))}
        </Table>
      )}
      {dialog && (
        <JobDialog
          job={dialog.job}
          realms={directories.map(({ realm }) => realm)}
          onClose={() => setDialog(undefined)}
        />
      )}
    </Panel>
  );
}

/** Adds a sync job, or changes `job`. */
function JobDialog({
  realms,
  job,
  onClose,
}: {
  realms: readonly string[];
  job?: SyncJob;
  onClose: () => void;
}) {
  const t = useText();
  const [realm, setRealm] = useState(job?.realm ?? realms[0] ?? "");
  const [id, setId] = useState(job?.id ?? `sync-${realm}`);
  const [schedule, setSchedule] = useState(job?.schedule ?? "hourly");
  const [scope, setScope] = useState(job?.scope ?? "both");
  const [vanished, setVanished] = useState<readonly string[]>(
    VANISHED.filter((kind) => job?.["remove-vanished"]?.includes(kind)),
  );
  const [enableNew, setEnableNew] = useState(Boolean(job?.["enable-new"] ?? true));
  const { errors, attempt, ...state } = useAttempt("id", "schedule", "scope", "realm");
  const submit = () =>
    attempt(async () => {
      const removed = vanished.length > 0 ? vanished.join(";") : job && "none";
      await (job ? changeSyncJob : addSyncJob)(id, {
        realm,
        schedule,
        scope,
        "remove-vanished": removed,
        "enable-new": enableNew ? job && 1 : 0,
      });
      onClose();
    });
  const toggleVanished = (kind: string, on: boolean) =>
    setVanished(VANISHED.filter((other) => (other === kind ? on : vanished.includes(other))));
  return (
    <Dialog
      title={job ? t.storageEntries.editOf(id) : t.realms.addTitle}
      attempt={state}
      submit={job ? t.ha.save : t.realms.add}
      ready={id !== "" && schedule !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <SelectField
        id="realm"
        label={t.realms.realm}
        value={realm}
        options={plain(realms)}
        onChange={setRealm}
        isDisabled={job !== undefined}
        error={errors.realm}
      />
      <Field
        id="id"
        label={t.realms.job}
        value={id}
        onChange={setId}
        isDisabled={job !== undefined}
        error={errors.id}
      />
      <SelectField
        id="schedule"
        label={t.realms.schedule}
        value={schedule}
        options={toOptions(t.realms.schedules)}
        onChange={setSchedule}
        error={errors.schedule}
      />
      <SelectField
        id="scope"
        label={t.realms.scope}
        value={scope}
        options={["both", "users", "groups"].map((value) => ({
          value,
          label: t.realms.scopes[value] ?? value,
        }))}
        onChange={setScope}
        error={errors.scope}
      />
      <CheckField id="enable-new" label={t.realms.enableNew} checked={enableNew} onChange={setEnableNew} />
      <p>{t.realms.vanished}</p>
      {VANISHED.map((kind) => (
        <CheckField
          key={kind}
          id={`vanished-${kind}`}
          label={t.realms.vanishes[kind]}
          checked={vanished.includes(kind)}
          onChange={(on) => toggleVanished(kind, on)}
        />
      ))}
    </Dialog>
  );
}
