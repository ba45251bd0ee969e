/** Protection → Summary: every guest's backup, replica and HA, the backup jobs, and deleted guests' backups. */

import { useState } from "react";
import { useBackups, useLastBackups, type BackupRow } from "../api/backup";
import { useJobs, type BackupJob } from "../api/backupJobs";
import { useGuestConfigs } from "../api/guest";
import { useOutlook } from "../api/ha";
import { useAllJobs, useJobStates } from "../api/replication";
import { useRights } from "../api/rights";
import { selectionText } from "../backup/jobForm";
import { nameOf, Result } from "../backup/JobsTab";
import { RestoreDialog } from "../backup/RestoreDialog";
import { ReadFailure } from "../errors/Failure";
import { privilegeFor } from "../guest/choices";
import { useGuestActions } from "../guest/GuestActions";
import { refusalOf } from "../guest/refusal";
import { useProtectionText } from "../i18n/protection";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { useChangeRefusal } from "../shell/ListPanel";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { Table, wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { GuestIcon } from "../tree/icons";
import { isOffline, isVm, labelOf, type Cluster } from "../tree/model";
import {
  allLocations,
  coverageOf,
  needsUser,
  orphans,
  rankOf,
  type Coverage,
  type Finding,
} from "./coverage";
import { Mark } from "./Progress";
import "./protection.css";

export function CoverageTab({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const p = useProtectionText();
  const seesAll = useRights()("/vms", "VM.Audit");
  const backupJobs = useJobs();
  const lastBackups = useLastBackups();
  const jobs = useAllJobs();
  const outlook = useOutlook();
  const configs = useGuestConfigs(
    cluster.guests.filter((guest) => !isVm(guest) && !isOffline(cluster, guest.node)),
  );
  const replicated = new Set(jobs.data?.map(({ id }) => parseInt(id)));
  const sources = cluster.nodes.filter(
    ({ state, guests }) => state !== "offline" && guests.some(({ vmid }) => replicated.has(vmid)),
  );
  const { states, now, isPending } = useJobStates(sources.map(({ name }) => name));
  const error = backupJobs.error ?? lastBackups.error ?? jobs.error ?? outlook.error;
  if (error) return <ReadFailure error={error} />;
  if (
    !backupJobs.data ||
    !lastBackups.data ||
    !jobs.data ||
    !outlook.data ||
    (isPending && states.size === 0)
  )
    return <Loading />;
  const answers = {
    backupJobs: backupJobs.data,
    lastBackups: lastBackups.data,
    jobs: jobs.data,
    outlook: outlook.data,
    states,
    configs,
    language,
    now: Math.max(now, outlook.dataUpdatedAt / 1000, lastBackups.dataUpdatedAt / 1000),
  };
  return (
    <div className="kv-stack">
      <Guests rows={coverageOf(cluster, answers, t, p)} cluster={cluster} />
      {backupJobs.data.length > 0 && <BackupJobs jobs={backupJobs.data} cluster={cluster} />}
      {seesAll && <DeletedGuests cluster={cluster} />}
    </div>
  );
}

function Guests({ rows, cluster }: { rows: readonly Coverage[]; cluster: Cluster }) {
  const t = useText();
  const { coverage: p } = useProtectionText();
  const may = useRights();
  const { begin } = useGuestActions();
  const hasPeers = cluster.nodes.length > 1;
  const open = rows.filter(({ worst }) => needsUser(worst)).length;
  const columns: [string, (row: Coverage) => Finding[]][] = [
    [t.tab.backup, ({ backup, mounts }) => [backup, ...mounts]],
    [p.replica, ({ replicas }) => replicas],
    [p.failure, ({ ha }) => ha],
  ];
  const shownColumns = columns.slice(0, hasPeers ? undefined : 1);
  if (rows.length === 0)
    return (
      <Panel title={p.title}>
        <p className="kv-quiet">{t.noGuests}</p>
      </Panel>
    );
  return (
    <Panel
      title={p.title}
      aside={<span className="kv-quiet">{open > 0 ? p.gaps(open, rows.length) : p.noGaps}</span>}
    >
      <SortedTable
        rows={rows}
        look="kv-coverage"
        keywords={(row) => shownColumns.flatMap(([, of]) => of(row).map(({ text }) => text)).join(" ")}
        columns={[
          [t.column.guest, ({ guest }) => labelOf(guest)],
          ...shownColumns.map(([name, of]) => [name, (row: Coverage) => rankOf(of(row))] as const),
        ]}
      >
        {(shown) =>
          shown.map((row) => {
            const { guest } = row;
            return (
              <tr key={guest.vmid}>
                <th scope="row">
                  <a href={hrefOf({ view: "guest", vmid: guest.vmid })}>
                    <GuestIcon guest={guest} /> {labelOf(guest)}
                  </a>
                </th>
                {shownColumns.map(([name, of]) => (
                  <td key={name} data-label={name}>
                    <Findings findings={of(row)} />
                  </td>
                ))}
                <td className="kv-acts">
                  {needsUser(row.worst) && !isOffline(cluster, guest.node) && (
                    <Act
                      name={t.guest.protect}
                      label={p.protect(labelOf(guest))}
                      refused={refusalOf(guest, cluster, may, t)(privilegeFor("protect"))}
                      onClick={() => begin(guest, "protect")}
                    />
                  )}
                </td>
              </tr>
            );
          })
        }
      </SortedTable>
    </Panel>
  );
}

const MARK_STATES = { fine: "done", neutral: "waiting", gap: "blocked", broken: "failed" } as const;
const LOOKS = { fine: undefined, neutral: "kv-quiet", gap: undefined, broken: "kv-bad" };

function Findings({ findings }: { findings: readonly Finding[] }) {
  const { levels } = useProtectionText().coverage;
  return (
    <ul className="kv-checklist kv-findings">
      {findings.map(({ level, text }) => (
        <li key={text} className={LOOKS[level]}>
          <Mark state={MARK_STATES[level]} label={levels[level]} />
          {text}
        </li>
      ))}
    </ul>
  );
}

function BackupJobs({ jobs, cluster }: { jobs: readonly BackupJob[]; cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { coverage: p } = useProtectionText();
  const { backupJobs: texts } = t;
  return (
    <Panel
      title={texts.title}
      aside={<a href={hrefOf({ view: "datacenter", tab: "backups" })}>{p.toJobs}</a>}
    >
      <Table
        hasActions={false}
        columns={[texts.guests, wide(texts.storage), texts.lastResult, texts.nextRun]}
      >
        {jobs.map((job) => (
          <tr key={job.id}>
            <th scope="row">
              {selectionText(texts, job, (vmid) => nameOf(vmid, cluster.guests))}
              <Trouble of={job} />
            </th>
            <td className="kv-wide">{job.dumpdir ?? job.storage}</td>
            <td>
              <Result job={job} guests={cluster.guests} />
            </td>
            <td>
              {job.enabled ? job["next-run"] && dateAndTime(job["next-run"], language) : texts.disabled}
            </td>
          </tr>
        ))}
      </Table>
    </Panel>
  );
}

/** Lists the backups whose guests no longer exist. Renders nothing if all storages answer and have none. */
function DeletedGuests({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { deleted: p } = useProtectionText();
  const refusal = useChangeRefusal(cluster);
  const { reachable, unreachable } = allLocations(cluster);
  const backups = useBackups(undefined, reachable).data;
  const [restoring, setRestoring] = useState<BackupRow>();
  const rows = orphans(backups?.rows ?? [], cluster.guests);
  const silent = [...unreachable, ...(backups?.silent ?? [])];
  if (rows.length === 0 && silent.length === 0) return null;
  return (
    <Panel title={p.title}>
      {silent.length > 0 && (
        <p className="kv-quiet">
          {p.silent(silent.map(({ node, storage }) => `${storage} (${node})`).join(", "))}
        </p>
      )}
      {rows.length > 0 && (
        <SortedTable
          rows={rows}
          columns={[
            [t.column.guest, ({ newest }) => `${newest.vmid} ${newest.notes ?? ""}`],
            [p.newest, ({ newest }) => newest.ctime],
            [wide(t.column.storage), ({ newest }) => newest.volid.split(":")[0]],
            [wide(p.count), ({ count }) => count],
          ]}
        >
          {(shown) =>
            shown.map(({ newest, count }) => {
              const { vmid = 0, node, notes, ctime, volid } = newest;
              const storage = volid.split(":")[0] ?? "";
              return (
                <tr key={vmid}>
                  <th scope="row">{`${vmid} ${notes?.split("\n")[0] ?? ""}`}</th>
                  <td>{ctime && dateAndTime(ctime, language)}</td>
                  <td className="kv-wide">
                    <a href={hrefOf({ view: "storage", node, storage })}>{`${storage} (${node})`}</a>
                  </td>
                  <td className="kv-wide">{count}</td>
                  <td className="kv-acts">
                    <Act
                      name={t.backup.restore}
                      label={p.restore(vmid)}
                      refused={refusal(`/vms/${vmid}`, "VM.Allocate")}
                      onClick={() => setRestoring(newest)}
                    />
                  </td>
                </tr>
              );
            })
          }
        </SortedTable>
      )}
      {restoring && (
        <RestoreDialog row={restoring} guests={cluster.guests} onClose={() => setRestoring(undefined)} />
      )}
    </Panel>
  );
}
