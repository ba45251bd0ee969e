/** Protection → Snapshots: the snapshot jobs, and the guests that they can't serve. */

import { useState } from "react";
import { useRights } from "../api/rights";
import { changeJob, runJob, useSnapshotJobs, type SnapshotJob } from "../api/snapshotJobs";
import { activeRules, readRules, selectionText } from "../backup/jobForm";
import { nameOf } from "../backup/JobsTab";
import { useSnapshotJobText } from "../i18n/snapshotJobs";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { CauseList } from "../problems/CauseList";
import { useProblems } from "../problems/useProblems";
import { Failure, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { useTaskFocus } from "../tasks/focus";
import { StateText } from "../tree/icons";
import type { Cluster } from "../tree/model";
import { JobDialog, nodesWithGuests, RemoveDialog } from "./JobDialogs";

type DialogState = { action: "add" } | { action: "edit" | "remove"; job: SnapshotJob };

export function JobsTab({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const [shared, texts] = [t.backupJobs, useSnapshotJobText()];
  const scheduleLabels: Readonly<Partial<Record<string, string>>> = texts.schedules;
  const { data: jobs, error } = useSnapshotJobs();
  const [dialog, setDialog] = useState<DialogState>();
  const { failure, working, attempt } = useAttempt();
  const { follow } = useTaskFocus();
  const may = useRights();
  const mayNotRemove = may("/", "Sys.Modify") ? undefined : t.rights.lacks("Sys.Modify");
  const refused = mayNotRemove ?? (may("/vms", "VM.Snapshot") ? undefined : t.rights.lacks("VM.Snapshot"));
  const waits = working ? t.notifications.waits : undefined;
  const causes = useProblems(cluster).causes.filter(({ id }) => id.startsWith("snapshot-job-"));
  const guestsOf = (job: SnapshotJob) => selectionText(shared, job, (vmid) => nameOf(vmid, cluster.guests));
  const close = () => setDialog(undefined);
  const run = ({ id }: SnapshotJob) =>
    attempt(async () => {
      const [upid] = await Promise.all(nodesWithGuests(cluster, true).map((node) => runJob(node, id)));
      if (upid === undefined) throw new Error(shared.nothingToRun);
      follow(upid);
    });
  const row = (job: SnapshotJob) => {
    const name = guestsOf(job);
    return (
      <tr key={job.id}>
        <th scope="row">
          {name}
          <div className="kv-quiet">{[job.id, job.comment].filter(Boolean).join(": ")}</div>
          <Trouble of={job} />
        </th>
        <td>{scheduleLabels[job.schedule ?? ""] ?? job.schedule}</td>
        <td className="kv-wide">
          <Keeps job={job} />
        </td>
        <td>{job.snapshots}</td>
        <td className="kv-wide">
          {job["next-run"] !== undefined && dateAndTime(job["next-run"], language)}
          {!job.enabled && <StateText state="stopped" text={shared.disabled} />}
        </td>
        <td className="kv-acts">
          <span>
            <Act
              name={shared.run}
              label={shared.runOf(name)}
              refused={refused ?? (job.enabled ? undefined : shared.disabled) ?? waits}
              onClick={() => void run(job)}
            />
            <Act
              name={shared.edit}
              label={shared.editOf(name)}
              refused={refused}
              onClick={() => setDialog({ action: "edit", job })}
            />
            <Act
              name={job.enabled ? shared.disable : shared.enable}
              label={job.enabled ? shared.disableOf(name) : shared.enableOf(name)}
              refused={refused}
              onClick={() => void attempt(() => changeJob(job.id, { enabled: job.enabled ? 0 : 1 }))}
            />
            <Act
              name={shared.remove}
              label={shared.removeOf(name)}
              refused={mayNotRemove}
              onClick={() => setDialog({ action: "remove", job })}
            />
          </span>
        </td>
      </tr>
    );
  };
  if (!jobs) return <Loading error={error} />;
  return (
    <Panel
      title={texts.title}
      aside={<Act name={shared.add} refused={refused} onClick={() => setDialog({ action: "add" })} />}
    >
      <Failure text={failure} />
      {jobs.length === 0 ? (
        <p className="kv-quiet">{texts.none}</p>
      ) : (
        <SortedTable
          rows={jobs}
          columns={[
            [shared.guests, guestsOf],
            [shared.schedule, ({ schedule }) => schedule],
            [wide(texts.keeps)],
            [texts.count, ({ snapshots }) => snapshots],
            [wide(shared.nextRun), (job) => job["next-run"]],
          ]}
        >
          {(shown) => shown.map(row)}
        </SortedTable>
      )}
      <CauseList causes={causes} cluster={cluster} />
      {dialog?.action === "add" && <JobDialog cluster={cluster} jobs={jobs} onClose={close} />}
      {dialog?.action === "edit" && (
        <JobDialog cluster={cluster} jobs={jobs} job={dialog.job} onClose={close} />
      )}
      {dialog?.action === "remove" && (
        <RemoveDialog cluster={cluster} job={dialog.job} name={guestsOf(dialog.job)} onClose={close} />
      )}
    </Panel>
  );
}

function Keeps({ job }: { job: SnapshotJob }) {
  const { backupJobs: t } = useText();
  const rules = readRules(job["prune-snapshots"]);
  return activeRules(rules)
    .map((rule) => `${t.rules[rule]} ${rules[rule]}`)
    .join(", ");
}
