/** Protection → Backup: the backup jobs, and the VMs that no job includes. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import {
  changeJob,
  removeJob,
  runJob,
  useJobs,
  useProposals,
  useUncovered,
  type BackupJob,
} from "../api/backupJobs";
import { useJobResults } from "../api/verdicts";
import { useRights } from "../api/rights";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { RemedyButton } from "../problems/RemedyButton";
import { Dialog } from "../shell/Dialog";
import { Failure, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { hrefOf, OFFSITE_HREF, useHash } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { useTaskFocus } from "../tasks/focus";
import { StateText } from "../tree/icons";
import { labelOf, labelsOf, type Cluster, type Guest } from "../tree/model";
import { JobDialog } from "./JobDialog";
import { copyTexts, selectionText } from "./jobForm";
import { OffsiteDialog } from "./OffsiteDialog";
import { faultsOf } from "./results";

type DialogState = { action: "add" } | { action: "edit" | "remove"; job: BackupJob };

const MAX_LISTED = 10;

export function JobsTab({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { backupJobs: texts } = t;
  const scheduleLabels: Readonly<Partial<Record<string, string>>> = texts.schedules;
  const jobs = useJobs();
  const [dialog, setDialog] = useState<DialogState>();
  const { failure, working, attempt } = useAttempt();
  const { follow } = useTaskFocus();
  const refused = useRights()("/", "Sys.Modify") ? undefined : t.rights.lacks("Sys.Modify");
  const selectionOf = (job: BackupJob) => selectionText(texts, job, (vmid) => nameOf(vmid, cluster.guests));
  const close = () => setDialog(undefined);
  const addsOffsite = useHash() === OFFSITE_HREF;
  const run = (job: BackupJob) => attempt(async () => follow(await runJob(job.id)));
  const proposals = useProposals();
  if (!jobs.data) return <Loading error={jobs.error} />;
  const lacking = jobs.data.filter(({ id }) => proposals?.lack_offsite.includes(id));
  return (
    <div className="kv-stack">
      <Panel
        title={texts.title}
        aside={
          <span className="kv-actions">
            {jobs.data.some((job) => job.settings) && (
              <RemedyButton remedy={{ kind: "keyFile" }} cluster={cluster} />
            )}
            {lacking.length > 0 && (
              <Act
                name={texts.offsite.add}
                refused={refused}
                onClick={() => location.replace(OFFSITE_HREF)}
              />
            )}
            <Act name={texts.add} refused={refused} onClick={() => setDialog({ action: "add" })} />
          </span>
        }
      >
        <Failure text={failure} />
        {jobs.data.length === 0 && <p className="kv-quiet">{texts.none}</p>}
        {jobs.data.length > 0 && (
          <SortedTable
            rows={jobs.data}
            columns={[
              [texts.guests, selectionOf],
              [texts.schedule, ({ schedule }) => schedule],
              [wide(texts.storage), (job) => job.dumpdir ?? job.storage],
              [texts.lastResult],
              [wide(texts.nextRun), (job) => job["next-run"]],
              [wide(texts.restoreTest)],
            ]}
          >
            {(shown) =>
              shown.map((job) => {
                const name = selectionOf(job);
                return (
                  <tr key={job.id}>
                    <th scope="row">
                      {name}
                      <div className="kv-narrow kv-quiet">
                        {texts.storage}: {[job.dumpdir ?? job.storage, ...copyTexts(texts, job)].join(" + ")}
                      </div>
                      {job.comment && <div className="kv-quiet">{job.comment}</div>}
                      {jobs.data.length > 1 && <div className="kv-quiet">{job.id}</div>}
                      <Trouble of={job} />
                    </th>
                    <td>{scheduleLabels[job.schedule ?? ""] ?? job.schedule}</td>
                    <td className="kv-wide">
                      {job.dumpdir ?? job.storage}
                      {copyTexts(texts, job).map((text) => (
                        <div key={text} className="kv-quiet">
                          + {text}
                        </div>
                      ))}
                    </td>
                    <td>
                      <Result job={job} guests={cluster.guests} />
                    </td>
                    <td className="kv-wide">
                      {job.enabled ? (
                        job["next-run"] !== undefined && dateAndTime(job["next-run"], language)
                      ) : (
                        <StateText state="stopped" text={texts.disabled} />
                      )}
                    </td>
                    <td className="kv-wide">{job["restore-test"] ? texts.yes : texts.no}</td>
                    <td className="kv-acts">
                      <span>
                        <Act
                          name={texts.run}
                          label={texts.runOf(name)}
                          refused={refused ?? (working ? t.notifications.waits : undefined)}
                          onClick={() => void run(job)}
                        />
                        <Act
                          name={texts.edit}
                          label={texts.editOf(name)}
                          refused={refused}
                          onClick={() => setDialog({ action: "edit", job })}
                        />
                        <Act
                          name={job.enabled ? texts.disable : texts.enable}
                          label={job.enabled ? texts.disableOf(name) : texts.enableOf(name)}
                          refused={refused}
                          onClick={() =>
                            void attempt(() => changeJob(job.id, { enabled: job.enabled ? 0 : 1 }))
                          }
                        />
                        <Act
                          name={texts.remove}
                          label={texts.removeOf(name)}
                          refused={refused}
                          onClick={() => setDialog({ action: "remove", job })}
                        />
                      </span>
                    </td>
                  </tr>
                );
              })
            }
          </SortedTable>
        )}
      </Panel>
      <UncoveredGuests />
      {addsOffsite && proposals && (
        <OffsiteDialog
          jobs={lacking.map(selectionOf)}
          onClose={() => location.replace(hrefOf({ view: "datacenter", tab: "backups" }))}
        />
      )}
      {dialog?.action === "add" && <JobDialog cluster={cluster} onClose={close} />}
      {dialog?.action === "edit" && <JobDialog cluster={cluster} job={dialog.job} onClose={close} />}
      {dialog?.action === "remove" && (
        <RemoveDialog job={dialog.job} name={selectionOf(dialog.job)} onClose={close} />
      )}
    </div>
  );
}

/** A job's newest backup, and what is wrong with its backups. The server does not judge a disabled job. */
export function Result({ job, guests }: { job: BackupJob; guests: readonly Guest[] }) {
  const { t, language } = useLanguage();
  const { data, error } = useJobResults(guests.length);
  if (error || !data) return error && t.unknown;
  const result = data.find(({ id }) => id === job.id);
  if (result === undefined) return <span className="kv-quiet">–</span>;
  const faults = faultsOf(result, t);
  const namesOf = (vmids: ReadonlySet<number>) => labelsOf(guests.filter(({ vmid }) => vmids.has(vmid)));
  if (result.last === undefined && faults.length === 0)
    return <span className="kv-quiet">{t.backupJobs.never}</span>;
  return (
    <>
      {result.last !== undefined && dateAndTime(result.last, language)}
      {faults.map(({ text, isBroken, vmids }) => (
        <div key={text} className={isBroken ? "kv-bad" : "kv-late"}>
          {`${text}: ${namesOf(new Set(vmids))}`}
        </div>
      ))}
    </>
  );
}

/** Returns a VM's ID and name. */
export function nameOf(vmid: string, guests: readonly Guest[]): string {
  const guest = guests.find((candidate) => String(candidate.vmid) === vmid);
  return guest ? labelOf(guest) : vmid;
}

/** Warns about the VMs that no job includes. Renders nothing if there are none. */
function UncoveredGuests() {
  const { backupJobs: texts } = useText();
  const guests = useUncovered().data ?? [];
  if (guests.length === 0) return null;
  return (
    <Alert isInline variant="warning" title={texts.uncovered(guests.length)}>
      {guests.slice(0, MAX_LISTED).map(({ vmid, name = "" }) => (
        <div key={vmid}>
          <a href={hrefOf({ view: "guest", vmid, tab: "timeline" })}>{labelOf({ vmid, name })}</a>
        </div>
      ))}
      {guests.length > MAX_LISTED && <div>…</div>}
    </Alert>
  );
}

function RemoveDialog({ job, name, onClose }: { job: BackupJob; name: string; onClose: () => void }) {
  const { backupJobs: texts } = useText();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeJob(job.id);
      onClose();
    });
  return (
    <Dialog
      title={texts.removeAsk(name)}
      affects={{ type: "backup-job", id: job.id }}
      attempt={state}
      submit={texts.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{texts.removeText}</p>
    </Dialog>
  );
}
