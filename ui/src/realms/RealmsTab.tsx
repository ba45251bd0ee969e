/** Settings → Realms: the realms for logins, and the jobs that sync them with their directories. */

import { useState } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { useRealms } from "../api/live";
import { addSyncJob, removeSyncJob, switchSyncJob, syncNow, useSyncJobs, type SyncJob } from "../api/realms";
import { useRights } from "../api/rights";
import type { Realm } from "../api/types";
import { useLanguage, useText } from "../i18n/text";
import { moment } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField, toOptions } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";

const DIRECTORY_TYPES = ["ldap", "ad"];
const VANISHED = ["entry", "acl", "properties"] as const;

export function RealmsTab() {
  const t = useText();
  const realms = useRealms().data ?? [];
  return (
    <div className="kv-stack">
      <Panel title={t.tab.realms}>
        <div className="kv-scroll">
          <table className="kv-table">
            <thead>
              <tr>
                <th scope="col">{t.realms.realm}</th>
                <th scope="col">{t.realms.type}</th>
                <th scope="col">{t.account.comment}</th>
              </tr>
            </thead>
            <tbody>
              {realms.map(({ realm, type, comment }) => (
                <tr key={realm}>
                  <th scope="row">{realm}</th>
                  <td>{t.realms.types[type] ?? type}</td>
                  <td>{comment}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      </Panel>
      <SyncJobs directories={realms.filter(({ type }) => DIRECTORY_TYPES.includes(type))} />
    </div>
  );
}

function SyncJobs({ directories }: { directories: readonly Realm[] }) {
  const { t, language } = useLanguage();
  const jobs = useSyncJobs();
  const hasRight = useRights();
  const { follow } = useTaskFocus();
  const { failure, attempt } = useAttempt();
  const [adding, setAdding] = useState(false);
  const missingRight = ["Realm.AllocateUser", "User.Modify"].find(
    (name) => !hasRight(name === "User.Modify" ? "/access/groups" : "/access/realm", name),
  );
  const refused = missingRight && t.rights.lacks(missingRight);
  const formatTime = (seconds: number | undefined) => (seconds ? moment(seconds, language, new Date()) : "–");
  const actionButton = (text: string, job: SyncJob, action: () => Promise<void>) => (
    <Button
      variant="link"
      isInline
      isDisabled={refused !== undefined}
      aria-label={`${text}: ${job.id}`}
      onClick={() => void attempt(action)}
    >
      {text}
    </Button>
  );
  return (
    <Panel
      title={t.realms.jobs}
      aside={
        <Act
          name={t.realms.add}
          refused={refused ?? (directories.length === 0 ? t.realms.noDirectory : undefined)}
          onClick={() => setAdding(true)}
        />
      }
    >
      {(failure ?? jobs.error) && <Alert isInline variant="danger" title={failure ?? jobs.error?.message} />}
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
              <th scope="row">{job.id}</th>
              <td>{job.realm}</td>
              <td className="kv-mono">{job.schedule}</td>
              <td className="kv-wide">{formatTime(job["last-run"])}</td>
              <td className="kv-wide">{job.enabled ? formatTime(job["next-run"]) : t.realms.off}</td>
              <td className="kv-acts">
                <span>
                  {actionButton(t.realms.dryRun, job, async () => follow(await syncNow(job, true)))}
                  {actionButton(t.realms.run, job, async () => follow(await syncNow(job, false)))}
                  {actionButton(job.enabled ? t.realms.disable : t.realms.enable, job, () =>
                    switchSyncJob(job),
                  )}
                  {actionButton(t.account.remove, job, () => removeSyncJob(job.id))}
                </span>
              </td>
            </tr>
          ))}
        </Table>
      )}
      {adding && (
        <AddDialog realms={directories.map(({ realm }) => realm)} onClose={() => setAdding(false)} />
      )}
    </Panel>
  );
}

function AddDialog({ realms, onClose }: { realms: readonly string[]; onClose: () => void }) {
  const t = useText();
  const [realm, setRealm] = useState(realms[0] ?? "");
  const [id, setId] = useState(`sync-${realm}`);
  const [schedule, setSchedule] = useState("hourly");
  const [scope, setScope] = useState("both");
  const [vanished, setVanished] = useState<readonly string[]>([]);
  const [enableNew, setEnableNew] = useState(true);
  const { errors, attempt, ...state } = useAttempt("id", "schedule", "scope", "realm");
  const submit = () =>
    attempt(async () => {
      const removed = vanished.length > 0 ? vanished.join(";") : undefined;
      await addSyncJob(id, {
        realm,
        schedule,
        scope,
        "remove-vanished": removed,
        "enable-new": enableNew ? 1 : 0,
      });
      onClose();
    });
  const toggleVanished = (kind: string, on: boolean) =>
    setVanished(VANISHED.filter((other) => (other === kind ? on : vanished.includes(other))));
  return (
    <Dialog
      title={t.realms.addTitle}
      attempt={state}
      submit={t.realms.add}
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
        error={errors.realm}
      />
      <Field id="id" label={t.realms.job} value={id} onChange={setId} error={errors.id} />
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
