/** A guest's replication jobs, with their states and actions, and below them the guest's copies. */

import { useState } from "react";
import { Button, Checkbox } from "@patternfly/react-core";
import { readDependents } from "../api/dependents";
import { migrate } from "../api/actions";
import { call } from "../api/client";
import { useDigest } from "../api/digest";
import { guestPath } from "../api/paths";
import {
  addJob,
  changeJob,
  jobPath,
  removeJob,
  runJob,
  switchJob,
  useReplication,
  type ReplicationRow,
} from "../api/replication";
import { acceptGaps } from "../api/warnings";
import { MountGaps, useMountGaps } from "../guest/MountGaps";
import { bindMounts } from "../guest/mounts";
import type { Refusal } from "../guest/refusal";
import { cautionsAt } from "../guest/fitText";
import { useLanguage, useText } from "../i18n/text";
import { duration } from "../i18n/units";
import { guestsNodeText } from "../node/absence";
import { Dialog } from "../shell/Dialog";
import { plain, SelectField, toOptions } from "../shell/fields";
import { Failure, Field, useAttempt } from "../shell/form";
import { ConfirmDialog } from "../shell/FormDialog";
import { laterDialog } from "../shell/later";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { withoutDefaults } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import { isVm, isOffline, labelOf, type Cluster, type Guest } from "../tree/model";
import { KeptReplicas } from "./KeptReplicas";
import { ModeField, type Mode } from "./ModeField";
import { COUNTED, historyOf, isOutOfSync, NEWEST, newestPoint, nextId, stateOf, syncText } from "./model";

const DEFAULT_SCHEDULE = "*/15";
const MigrateDialog = laterDialog(async () => (await import("../guest/MigrateDialog")).MigrateDialog);

interface Props {
  guest: Guest;
  cluster: Cluster;
  refusal: Refusal;
}

export default function ReplicationTab({ guest, cluster, refusal }: Props) {
  const { t, language } = useLanguage();
  const jobs = useReplication(guest.node, guest.vmid);
  const [adding, setAdding] = useState(false);
  const [editedJob, setEditedJob] = useState<ReplicationRow>();
  const [jobToRemove, setJobToRemove] = useState<ReplicationRow>();
  const [jobToDisable, setJobToDisable] = useState<ReplicationRow>();
  const [migrateTo, setMigrateTo] = useState<string>();
  const { failure, attempt } = useAttempt();
  const { follow } = useTaskFocus();
  const migrateNow = (target: string) =>
    void attempt(async () => {
      const check = await call("GET", `${guestPath(guest)}/migrate`);
      // Only an obstacle or a warning needs the migration's own dialog.
      if (check.not_allowed_nodes[target] || cautionsAt(target, check, language).length > 0)
        setMigrateTo(target);
      else follow(await migrate(guest, { target, online: true, withLocalDisks: true }));
    });
  const onMigrate = refusal("VM.Migrate") === undefined ? migrateNow : undefined;
  const refused = refusal("VM.Replicate");
  // Only the guest's node knows the states of its jobs, so its last answer says nothing about the present.
  if (isOffline(cluster, guest.node))
    return (
      <Panel title={t.tab.replication}>
        <p className="kv-quiet">{guestsNodeText(cluster, guest.node, t)}</p>
        <KeptReplicas guest={guest} cluster={cluster} />
      </Panel>
    );
  if (jobs.data === undefined) return <Loading error={jobs.error} />;
  const now = Math.max(jobs.dataUpdatedAt, jobs.errorUpdatedAt) / 1000;
  const scheduleLabels: Readonly<Partial<Record<string, string>>> = t.replication.schedules;
  const disable = async (row: ReplicationRow) => {
    const consequences = await readDependents({ type: "replication-job", id: row.id });
    if (consequences.some(({ code }) => code === "ha-stays-off")) setJobToDisable(row);
    else await switchJob(row.id, false);
  };
  const actionButton = (text: string, name: string, action: () => unknown) => (
    <Button
      variant="link"
      isInline
      isDisabled={refused !== undefined}
      aria-label={name}
      onClick={() =>
        void attempt(async () => {
          await action();
        })
      }
    >
      {text}
    </Button>
  );
  return (
    <Panel
      title={t.tab.replication}
      aside={<Act name={t.replication.add} refused={refused} onClick={() => setAdding(true)} />}
    >
      <Failure text={failure} />
      {jobs.data.length === 0 && <p className="kv-quiet">{t.replication.none}</p>}
      {jobs.data.length > 0 && (
        <Table
          look="kv-list kv-replicas"
          columns={[t.replication.target, t.replication.newest, wide(t.replication.schedule), t.column.state]}
        >
          {jobs.data.map((row) => (
            <tr key={row.id}>
              <th scope="row">
                {row.target}
                <Trouble of={row} />
              </th>
              <NewestPointCell row={row} now={now} />
              <td className="kv-wide">
                {scheduleLabels[row.schedule ?? DEFAULT_SCHEDULE] ?? (
                  <span className="kv-mono">{row.schedule}</span>
                )}
                <History row={row} />
              </td>
              <JobStateCell row={row} now={now} />
              <td className="kv-acts">
                <span>
                  {actionButton(t.ha.edit, t.replication.editOf(row.target), () => setEditedJob(row))}
                  {!row.disable &&
                    stateOf(row, now) !== "offline" &&
                    actionButton(t.replication.run, t.replication.runOf(row.target), () =>
                      runJob(guest.node, row.id),
                    )}
                  {actionButton(
                    row.disable ? t.replication.enable : t.replication.disable,
                    row.disable ? t.replication.enableOf(row.target) : t.replication.disableOf(row.target),
                    () => (row.disable ? switchJob(row.id, true) : disable(row)),
                  )}
                  {actionButton(t.replication.remove, t.replication.removeOf(row.target), () =>
                    setJobToRemove(row),
                  )}
                </span>
              </td>
            </tr>
          ))}
        </Table>
      )}
      {adding && (
        <JobDialog
          guest={guest}
          cluster={cluster}
          jobs={jobs.data}
          onMigrate={onMigrate}
          onClose={() => setAdding(false)}
        />
      )}
      {editedJob && (
        <JobDialog
          guest={guest}
          cluster={cluster}
          jobs={jobs.data}
          onMigrate={onMigrate}
          job={editedJob}
          onClose={() => setEditedJob(undefined)}
        />
      )}
      {migrateTo !== undefined && (
        <MigrateDialog
          guest={guest}
          cluster={cluster}
          to={migrateTo}
          onClose={() => setMigrateTo(undefined)}
        />
      )}
      {jobToRemove !== undefined && (
        <ConfirmDialog
          title={t.replication.removeOf(jobToRemove.target)}
          text={t.replication.removeText}
          affects={{ type: "replication-job", id: jobToRemove.id }}
          submit={t.replication.remove}
          run={() => removeJob(jobToRemove.id).then(() => acceptGaps(guest.vmid))}
          onClose={() => setJobToRemove(undefined)}
        />
      )}
      {jobToDisable && (
        <ConfirmDialog
          title={t.replication.disableOf(jobToDisable.target)}
          text={t.replication.weakensHa}
          submit={t.replication.disable}
          run={() => switchJob(jobToDisable.id, false).then(() => acceptGaps(guest.vmid))}
          onClose={() => setJobToDisable(undefined)}
        />
      )}
    </Panel>
  );
}

/** The earlier replicas that a job keeps. */
function History({ row }: { row: ReplicationRow }) {
  const { replication } = useText();
  const history = historyOf(row);
  if (history === NEWEST) return null;
  const labels: Readonly<Partial<Record<string, string>>> = replication.histories;
  const label =
    history === COUNTED ? replication.lastOnes(Number(row.points ?? 1)) : (labels[history] ?? history);
  return <div className="kv-quiet">{replication.keeps(label)}</div>;
}

/** The state of the job, and below it the state of its replica. */
export function JobStateCell({ row, now }: { row: ReplicationRow; now: number }) {
  const { t, language } = useLanguage();
  const state = stateOf(row, now);
  const sync = syncText(row, t, language);
  // A synchronous job's runs only make restore points, so "OK" would say nothing about a failover.
  const showsRuns = sync === undefined || !["ok", "running", "waiting", "catching-up"].includes(state);
  const complete = row.sync_state === "in-sync" ? t.replication.sync.losesNothing : t.replication.complete;
  const behind = isOutOfSync(row) ? t.replication.sync.loses : t.replication.behind;
  const reasons: Readonly<Partial<Record<string, string>>> = t.replication.unusable;
  return (
    <td>
      {sync && <div className={isOutOfSync(row) ? "kv-late" : undefined}>{sync}</div>}
      {state === "failed" ? (
        <span className="kv-bad">{row.error}</span>
      ) : row.replica_state === "unknown" ? (
        <span className="kv-late">{t.unknown}</span>
      ) : (
        showsRuns &&
        (state === "catching-up"
          ? t.replication.sync.catchingUp(row.catching_up ?? 0)
          : t.replication.states[state])
      )}
      {row.phase && (
        <div className="kv-quiet">{t.replication.phases[row.phase](duration(row.remaining ?? 0))}</div>
      )}
      {row.replica_state === "complete" && <div className="kv-quiet">{complete}</div>}
      {row.replica_state === "behind" && (
        <div className="kv-quiet">{behind(duration(row.replica_behind ?? 0))}</div>
      )}
      {row.replica_unusable && (
        <div className={state === "catching-up" || state === "offline" ? "kv-quiet" : "kv-bad"}>
          {reasons[row.replica_unusable] ?? row.replica_unusable}
        </div>
      )}
    </td>
  );
}

/** The age of the newest restore point, highlighted if it is overdue. */
export function NewestPointCell({ row, now }: { row: ReplicationRow; now: number }) {
  const t = useText();
  const isLate = ["failed", "unusable", "overdue", "offline"].includes(stateOf(row, now));
  const newest = newestPoint(row);
  if (newest === undefined)
    return <td>{row.replica_unusable === "target-off" ? t.unknown : t.replication.never}</td>;
  const testAge = row.boot_tested !== undefined && t.replication.ago(duration(now - row.boot_tested));
  return (
    <td>
      <span className={isLate ? "kv-late" : undefined}>{t.replication.ago(duration(now - newest))}</span>
      {row.verified !== undefined && (
        <div className="kv-quiet">
          {t.replication.verified(t.replication.ago(duration(now - row.verified)))}
        </div>
      )}
      {testAge && (
        <div className={row.boot_ok ? "kv-quiet" : "kv-bad"} title={row.boot_text}>
          {row.boot_ok ? t.replication.booted(testAge) : t.replication.notBooted(testAge)}
        </div>
      )}
    </td>
  );
}

/** Adds a job, or changes `job`. */
function JobDialog({
  guest,
  cluster,
  jobs,
  job,
  onMigrate,
  onClose,
}: {
  guest: Guest;
  cluster: Cluster;
  jobs: readonly ReplicationRow[];
  job?: ReplicationRow;
  /** Migrates to a node. It is undefined if the user may not migrate the guest. */
  onMigrate: ((target: string) => void) | undefined;
  onClose: () => void;
}) {
  const t = useText();
  const gaps = bindMounts(useMountGaps(guest));
  const usedNodes = new Set([guest.node, ...jobs.map((other) => other.target)]);
  const targets = cluster.nodes.map(({ name }) => name).filter((name) => !usedNodes.has(name));
  const [target, setTarget] = useState(job?.target ?? targets[0] ?? "");
  const oldMode: Mode = job?.mode === "sync" ? "sync" : "async";
  const [mode, setMode] = useState<Mode>(oldMode);
  const [migrates, setMigrates] = useState(false);
  const needsMigration = mode === "sync" && oldMode !== "sync" && ["running", "paused"].includes(guest.state);
  const [schedule, setSchedule] = useState(job?.schedule ?? DEFAULT_SCHEDULE);
  const [rate, setRate] = useState(String(job?.rate ?? ""));
  const [history, setHistory] = useState(job ? historyOf(job) : NEWEST);
  const rules = history === NEWEST || history === COUNTED ? undefined : history;
  const [points, setPoints] = useState(String(job?.points ?? 1));
  const [bootTest, setBootTest] = useState(job?.["boot-test"] ?? "");
  const [verify, setVerify] = useState(job?.verify ?? "");
  const [trim, setTrim] = useState(job?.trim ?? "");
  const froze = job !== undefined && Boolean(job.freeze ?? true);
  const [freezes, setFreezes] = useState(froze);
  const withDigest = useDigest(job && jobPath(job.id));
  const { errors, attempt, ...state } = useAttempt(
    "target",
    "mode",
    "schedule",
    "rate",
    "points",
    "prune-points",
    "boot-test",
    "trim",
    "verify",
  );
  const submit = () =>
    attempt(async () => {
      const settings = {
        schedule,
        rate: rate === "" ? undefined : rate,
        points: history === COUNTED && points !== "1" ? points : undefined,
        ...((rules ?? job?.["prune-points"]) && { "prune-points": rules }),
        "boot-test": bootTest || undefined,
        ...((verify || job?.verify) && { verify: verify || undefined }),
        ...((mode === "sync" || job?.trim) && { trim: (mode === "sync" && trim) || undefined }),
      };
      const unset = Object.entries(settings).flatMap(([key, value]) => (value === undefined ? [key] : []));
      // Only a change is sent, so that the job does not store the defaults.
      const changes = {
        ...settings,
        mode: mode === oldMode ? undefined : mode,
        freeze: freezes === froze ? undefined : Number(freezes),
      };
      if (job)
        await withDigest((digest) =>
          changeJob(job.id, { ...changes, delete: unset.join() || undefined, digest }),
        );
      else
        await addJob(
          nextId(guest.vmid, jobs),
          target,
          withoutDefaults(changes, { schedule: DEFAULT_SCHEDULE }),
        );
      onClose();
      if (needsMigration && migrates) onMigrate?.(target);
    });
  return (
    <Dialog
      title={job ? t.replication.editOf(job.target) : t.replication.addOf(labelOf(guest))}
      attempt={state}
      submit={job ? t.ha.save : t.replication.add}
      ready={target !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!job && targets.length === 0 && <p>{t.replication.noTarget}</p>}
      <SelectField
        id="target"
        label={t.replication.target}
        value={target}
        options={plain(targets)}
        isDisabled={job !== undefined}
        onChange={setTarget}
        error={errors.target}
      />
      {isVm(guest) && <ModeField value={mode} onChange={setMode} error={errors.mode} />}
      {needsMigration && <p>{t.replication.firstSync}</p>}
      {needsMigration && onMigrate && (
        <Checkbox
          id="migrate-now"
          label={t.replication.migrateNow}
          isChecked={migrates}
          onChange={(_, checked) => setMigrates(checked)}
        />
      )}
      <MountGaps gaps={gaps} />
      <SelectField
        id="schedule"
        label={t.replication.schedule}
        value={schedule}
        options={toOptions(t.replication.schedules)}
        onChange={setSchedule}
        hint={t.replication.scheduleHint}
        error={errors.schedule}
      />
      <SelectField
        id="prune-points"
        label={t.replication.kept}
        value={history}
        options={[...toOptions(t.replication.histories), { value: COUNTED, label: t.replication.counted }]}
        onChange={setHistory}
        hint={rules && t.replication.historyHint}
        error={errors["prune-points"]}
      />
      {history === COUNTED && (
        <Field
          id="points"
          label={t.replication.count}
          value={points}
          onChange={setPoints}
          hint={t.replication.keptHint}
          error={errors.points}
        />
      )}
      {isVm(guest) && (
        <SelectField
          id="boot-test"
          label={t.replication.bootTest}
          value={bootTest}
          options={toOptions(t.replication.bootTests)}
          onChange={setBootTest}
          hint={t.replication.bootTestHint}
          error={errors["boot-test"]}
        />
      )}
      <SelectField
        id="verify"
        label={t.replication.verify}
        value={verify}
        options={toOptions(t.replication.verifications)}
        onChange={setVerify}
        hint={t.replication.verifyHint}
        error={errors.verify}
      />
      {mode === "sync" && (
        <SelectField
          id="trim"
          label={t.replication.trim}
          value={trim}
          options={toOptions(t.replication.trims)}
          onChange={setTrim}
          hint={t.replication.trimHint}
          error={errors.trim}
        />
      )}
      <Field
        id="rate"
        label={t.replication.rate}
        holds="MB/s"
        value={rate}
        onChange={setRate}
        hint={t.replication.rateHint}
        error={errors.rate}
      />
      {isVm(guest) && (
        <Checkbox
          id="freeze"
          label={t.replication.freeze}
          description={t.replication.freezeHint}
          isChecked={freezes}
          onChange={(_, checked) => setFreezes(checked)}
        />
      )}
    </Dialog>
  );
}
