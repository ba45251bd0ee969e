/** Datacenter → Backup: the backup jobs, and the VMs that no job includes. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { changeJob, removeJob, runJob, useJobs, useUncovered, type BackupJob } from "../api/backupJobs";
import { useRights } from "../api/rights";
import { useLanguage, useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { Table, wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import { StateText } from "../tree/icons";
import type { Cluster, Guest } from "../tree/model";
import { JobDialog } from "./JobDialog";
import { printRun, selectionText } from "./jobForm";

type Open = { does: "add" } | { does: "edit" | "remove"; job: BackupJob };

const SHOWN = 10;

export function JobsTab({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { backupJobs: words } = t;
  const times: Readonly<Partial<Record<string, string>>> = words.schedules;
  const jobs = useJobs();
  const [open, setOpen] = useState<Open>();
  const { failure, working, attempt } = useAttempt();
  const { follow } = useTaskFocus();
  const refused = useRights()("/", "Sys.Modify") ? undefined : t.rights.lacks("Sys.Modify");
  const close = () => setOpen(undefined);
  const date = (seconds: number) => new Date(seconds * 1000).toLocaleString(language, { dateStyle: "medium", timeStyle: "short" });
  const run = (job: BackupJob) =>
    attempt(async () => {
      const online = cluster.nodes.filter(({ name, state }) => state === "online" && (job.node ?? name) === name);
      const [upid] = await runJob(online.map(({ name }) => name), printRun(job));
      if (upid === undefined) throw new Error(words.nothingToRun);
      follow(upid);
    });
  if (!jobs.data) return jobs.error && <Alert isInline variant="warning" title={jobs.error.message} />;
  return (
    <div className="kv-stack">
      <Panel title={words.title} aside={<Act name={words.add} primary refused={refused} onClick={() => setOpen({ does: "add" })} />}>
        {failure && <Alert isInline variant="danger" title={failure} />}
        {jobs.data.length === 0 && <p className="kv-quiet">{words.none}</p>}
        {jobs.data.length > 0 && (
          <Table columns={[words.guests, words.schedule, words.storage, wide(words.nextRun), wide(words.restoreTest)]}>
            {jobs.data.map((job) => {
              const name = selectionText(words, job, (vmid) => nameOf(vmid, cluster.guests));
              return (
                <tr key={job.id}>
                  <th scope="row">
                    {name}
                    {job.comment && <div className="kv-quiet">{job.comment}</div>}
                  </th>
                  <td>{times[job.schedule ?? ""] ?? job.schedule}</td>
                  <td>{job.dumpdir ?? job.storage}</td>
                  <td className="kv-wide">
                    {job.enabled ? job["next-run"] !== undefined && date(job["next-run"]) : <StateText state="stopped" text={words.disabled} />}
                  </td>
                  <td className="kv-wide">{job["restore-test"] ? words.yes : words.no}</td>
                  <td className="kv-acts">
                    <span>
                      <Act name={words.run} label={words.runOf(name)} refused={refused ?? (working ? t.notifications.waits : undefined)} onClick={() => void run(job)} />
                      <Act name={words.edit} label={words.editOf(name)} refused={refused} onClick={() => setOpen({ does: "edit", job })} />
                      <Act
                        name={job.enabled ? words.disable : words.enable}
                        label={job.enabled ? words.disableOf(name) : words.enableOf(name)}
                        refused={refused}
                        onClick={() => void attempt(() => changeJob(job.id, { enabled: job.enabled ? 0 : 1 }))}
                      />
                      <Act name={words.remove} label={words.removeOf(name)} refused={refused} onClick={() => setOpen({ does: "remove", job })} />
                    </span>
                  </td>
                </tr>
              );
            })}
          </Table>
        )}
      </Panel>
      <Uncovered />
      {open?.does === "add" && <JobDialog cluster={cluster} onClose={close} />}
      {open?.does === "edit" && <JobDialog cluster={cluster} job={open.job} onClose={close} />}
      {open?.does === "remove" && (
        <Remove job={open.job} name={selectionText(words, open.job, (vmid) => nameOf(vmid, cluster.guests))} onClose={close} />
      )}
    </div>
  );
}

/** Returns a VM's ID and name. */
function nameOf(vmid: string, guests: readonly Guest[]): string {
  const guest = guests.find((each) => String(each.vmid) === vmid);
  return guest ? `${vmid} ${guest.name}` : vmid;
}

/** Warns about the VMs that no job includes. Renders nothing if there are none. */
function Uncovered() {
  const { backupJobs: words } = useText();
  const guests = useUncovered().data ?? [];
  if (guests.length === 0) return null;
  return (
    <Alert isInline variant="warning" title={words.uncovered(guests.length)}>
      {guests.slice(0, SHOWN).map(({ vmid, name = "" }) => (
        <div key={vmid}>
          <a href={hrefOf({ view: "guest", vmid, tab: "backup" })}>{`${vmid} ${name}`}</a>
        </div>
      ))}
      {guests.length > SHOWN && <div>…</div>}
    </Alert>
  );
}

function Remove({ job, name, onClose }: { job: BackupJob; name: string; onClose: () => void }) {
  const { backupJobs: words } = useText();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeJob(job.id);
      onClose();
    });
  return (
    <Dialog title={words.removeAsk(name)} attempt={state} submit={words.remove} danger onSubmit={() => void submit()} onClose={onClose}>
      <p>{words.removeText}</p>
    </Dialog>
  );
}
