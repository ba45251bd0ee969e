/** Protection → Summary: every guest's backup, replica and HA, the backup jobs, and deleted guests' backups. */

import { useState, type ComponentProps } from "react";
import { useDeletedGuests } from "../api/backup";
import { useJobs, type BackupJob } from "../api/backupJobs";
import { useRights } from "../api/rights";
import { useVerdicts, type Level, type Verdict } from "../api/verdicts";
import { selectionText } from "../backup/jobForm";
import { nameOf, Result } from "../backup/JobsTab";
import { RestoreDialog } from "../backup/RestoreDialog";
import { isCounted, protectionOf } from "../datacenter/totals";
import { ReadFailure } from "../errors/Failure";
import { privilegeFor } from "../guest/choices";
import { useGuestActions } from "../guest/GuestActions";
import { refusalOf } from "../guest/refusal";
import { useProtectionText } from "../i18n/protection";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { useVerdictText } from "../i18n/verdict";
import { useChangeRefusal } from "../shell/ListPanel";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { Table, wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { GuestIcon } from "../tree/icons";
import { isOffline, labelOf, type Cluster, type Guest } from "../tree/model";
import { Findings, findingsOf, rankOf, remedyOf, useFindingText, type Part } from "./Findings";
import { awaitsNode } from "./offer";
import "./protection.css";

export function CoverageTab({ cluster }: { cluster: Cluster }) {
  const seesAll = useRights()("/vms", "VM.Audit");
  const jobs = useJobs().data ?? [];
  const { data, error, dataUpdatedAt } = useVerdicts();
  if (error) return <ReadFailure error={error} />;
  if (!data) return <Loading />;
  return (
    <div className="kv-stack">
      <Guests rows={rowsOf(data, cluster)} nowMs={dataUpdatedAt} cluster={cluster} />
      {jobs.length > 0 && <BackupJobs jobs={jobs} verdicts={data} cluster={cluster} />}
      {seesAll && <DeletedGuests cluster={cluster} />}
    </div>
  );
}

interface Row {
  guest: Guest;
  verdict: Verdict;
}

const needsUser = ({ level }: { level: Level }): boolean => level === "gap" || level === "broken";

/** Returns a row for each guest that counts. The worst level comes first, and then the most gaps. */
function rowsOf(verdicts: readonly Verdict[], cluster: Cluster): Row[] {
  const byId = new Map(verdicts.map((verdict) => [verdict.vmid, verdict]));
  const rows = cluster.guests.flatMap((guest) => {
    const verdict = byId.get(guest.vmid);
    if (verdict === undefined || !isCounted(verdict)) return [];
    const gaps = [...verdict.backup, ...verdict.replica, ...verdict.ha].filter(needsUser).length;
    return [{ guest, verdict, rank: rankOf([verdict]), gaps }];
  });
  return rows.sort((a, b) => b.rank - a.rank || b.gaps - a.gaps);
}

function Guests({ rows, nowMs, cluster }: { rows: readonly Row[]; nowMs: number; cluster: Cluster }) {
  const t = useText();
  const v = useVerdictText();
  const textOf = useFindingText(nowMs);
  const may = useRights();
  const { begin } = useGuestActions();
  const { used, total } = protectionOf(rows.map(({ verdict }) => verdict));
  const columns: [string, Part][] = [[v.parts.backup, "backup"]];
  if (cluster.nodes.length > 1) columns.push([v.parts.replica, "replica"], [v.failure, "ha"]);
  if (rows.length === 0)
    return (
      <Panel title={v.title}>
        <p className="kv-quiet">{t.noGuests}</p>
      </Panel>
    );
  return (
    <Panel
      title={v.title}
      aside={<span className="kv-quiet">{`${t.totals.ratio(used, total)} ${t.totals.protected}`}</span>}
    >
      <SortedTable
        rows={rows}
        look="kv-coverage"
        keywords={({ verdict }) =>
          columns.flatMap(([, part]) => findingsOf(verdict, part).map(textOf)).join(" ")
        }
        columns={[
          [t.column.guest, ({ guest }) => labelOf(guest)],
          ...columns.map(
            ([name, part]) => [name, ({ verdict }: Row) => rankOf(findingsOf(verdict, part))] as const,
          ),
        ]}
      >
        {(shown) =>
          shown.map(({ guest, verdict }) => (
            <tr key={guest.vmid}>
              <th scope="row">
                <a href={hrefOf({ view: "guest", vmid: guest.vmid })}>
                  <GuestIcon guest={guest} /> {labelOf(guest)}
                </a>
              </th>
              {columns.map(([name, part]) => (
                <td key={name} data-label={name}>
                  <Findings
                    findings={findingsOf(verdict, part).filter(
                      ({ level }, index) => index === 0 || level !== "note",
                    )}
                    nowMs={nowMs}
                    linkOf={remedyOf}
                  />
                </td>
              ))}
              <td className="kv-acts">
                {needsUser(verdict) &&
                  !awaitsNode(verdict, cluster.nodes) &&
                  !isOffline(cluster, guest.node) && (
                    <Act
                      name={t.guest.protect}
                      label={v.protect(labelOf(guest))}
                      refused={refusalOf(guest, cluster, may, t)(privilegeFor("protect"))}
                      onClick={() => begin(guest, "protect")}
                    />
                  )}
              </td>
            </tr>
          ))
        }
      </SortedTable>
    </Panel>
  );
}

interface JobsProps {
  jobs: readonly BackupJob[];
  verdicts: readonly Verdict[];
  cluster: Cluster;
}

function BackupJobs({ jobs, verdicts, cluster }: JobsProps) {
  const { t, language } = useLanguage();
  const v = useVerdictText();
  const { backupJobs: texts } = t;
  const note = verdicts.flatMap(({ backup }) => backup).find(({ code }) => code === "backup-in-cluster");
  return (
    <Panel
      title={texts.title}
      aside={<a href={hrefOf({ view: "datacenter", tab: "backups" })}>{v.toJobs}</a>}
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
      {note && (
        <div className="kv-spaced">
          <Findings findings={[note]} nowMs={0} linkOf={remedyOf} />
        </div>
      )}
    </Panel>
  );
}

/** Lists the backups whose guests no longer exist. Renders nothing if all storages answer and have none. */
function DeletedGuests({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { deleted: p } = useProtectionText();
  const refusal = useChangeRefusal(cluster);
  const { guests = [], unseen = [] } = useDeletedGuests().data ?? {};
  const [restoring, setRestoring] = useState<ComponentProps<typeof RestoreDialog>["row"]>();
  if (guests.length === 0 && unseen.length === 0) return null;
  const placeText = ({ storage = "", node }: { storage?: string; node?: string }) =>
    node ? `${storage} (${node})` : storage;
  return (
    <Panel title={p.title}>
      {unseen.length > 0 && <p className="kv-quiet">{p.silent(unseen.map(placeText).join(", "))}</p>}
      {guests.length > 0 && (
        <SortedTable
          rows={guests}
          columns={[
            [t.column.guest, ({ vmid, newest }) => `${vmid} ${newest.notes ?? ""}`],
            [p.newest, ({ newest }) => newest.time],
            [wide(t.column.storage), ({ newest }) => newest.places[0]?.storage],
            [wide(p.count), ({ backups }) => backups],
          ]}
        >
          {(shown) =>
            shown.map(({ vmid, backups, newest: { notes, time, places } }) => {
              const { node = "", storage = "", volid = "" } = places[0] ?? {};
              return (
                <tr key={vmid}>
                  <th scope="row">{`${vmid} ${notes?.split("\n")[0] ?? ""}`}</th>
                  <td>{dateAndTime(time, language)}</td>
                  <td className="kv-wide">
                    <a href={hrefOf({ view: "storage", node, storage })}>{placeText({ storage, node })}</a>
                  </td>
                  <td className="kv-wide">{backups}</td>
                  <td className="kv-acts">
                    <Act
                      name={t.backup.restore}
                      label={p.restore(vmid)}
                      refused={refusal(`/vms/${vmid}`, "VM.Allocate")}
                      onClick={() => setRestoring({ node, volid, vmid, ctime: time })}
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
