/**
 * Protection → Replication: the jobs of all VMs. Each row leads to the VM's tab, which changes the job.
 * The copies of deleted VMs follow, because these VMs have no tab.
 */

import { useState } from "react";
import { useAllJobs, useJobStates, useRemovedGuests } from "../api/replication";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { SelectField } from "../shell/fields";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { goTo, hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { GuestIcon } from "../tree/icons";
import { isOffline, labelOf, type Cluster, type Guest } from "../tree/model";
import { TimelineOfRemoved } from "../timeline/Timeline";
import { newestPoint } from "./model";
import { JobStateCell, NewestPointCell } from "./ReplicationTab";

export function JobsOverview({ cluster }: { cluster: Cluster }) {
  const removed = useRemovedGuests().data ?? [];
  return (
    <div className="kv-stack">
      <Jobs cluster={cluster} />
      {removed.map(({ vmid }) => (
        <TimelineOfRemoved key={vmid} vmid={vmid} cluster={cluster} />
      ))}
    </div>
  );
}

function Jobs({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const may = useRights();
  const jobs = useAllJobs();
  const [adding, setAdding] = useState(false);
  const guests = new Map(cluster.guests.map((guest) => [guest.vmid, guest]));
  const rows = (jobs.data ?? []).flatMap((job) => {
    const guest = guests.get(parseInt(job.id));
    return guest ? [{ job, guest }] : [];
  });
  const nodes = [...new Set(rows.map(({ guest }) => guest.node))].filter((node) => !isOffline(cluster, node));
  const { states, now, isPending } = useJobStates(nodes);
  const candidates = cluster.guests.filter(
    ({ vmid, state }) => state !== "template" && may(`/vms/${vmid}`, "VM.Replicate"),
  );
  const refusal = () => {
    if (cluster.guests.length === 0) return t.noGuests;
    return candidates.length === 0 ? t.rights.lacks("VM.Replicate") : undefined;
  };
  return (
    <Panel
      title={t.tab.replication}
      aside={<Act name={t.replication.add} refused={refusal()} onClick={() => setAdding(true)} />}
    >
      {jobs.error && <ReadFailure error={jobs.error} />}
      {jobs.isPending && <Loading />}
      {jobs.data && rows.length === 0 && <p className="kv-quiet">{t.allReplication.none}</p>}
      {rows.length > 0 && (
        <SortedTable
          rows={rows}
          look="kv-list kv-replicas"
          hasActions={false}
          columns={[
            [t.anyGuest, ({ guest }) => labelOf(guest)],
            [wide(t.column.node), ({ guest }) => guest.node],
            [t.replication.target, ({ job }) => job.target],
            [t.replication.newest, ({ job }) => newestPoint(states.get(job.id))],
            [t.column.state],
          ]}
        >
          {(shown) =>
            shown.map(({ job, guest }) => {
              const row = states.get(job.id);
              return (
                <tr key={job.id}>
                  <th scope="row">
                    <a href={hrefOf({ view: "guest", vmid: guest.vmid, tab: "replication" })}>
                      <GuestIcon guest={guest} /> {labelOf(guest)}
                    </a>
                    <Trouble of={job} />
                  </th>
                  <td className="kv-wide">{guest.node}</td>
                  <td>{job.target}</td>
                  {row ? (
                    <>
                      <NewestPointCell row={row} now={now} />
                      <JobStateCell row={row} now={now} />
                    </>
                  ) : (
                    <td colSpan={2} className={isPending ? "kv-quiet" : "kv-late"}>
                      {isPending ? t.loading : t.allReplication.silent(guest.node)}
                    </td>
                  )}
                </tr>
              );
            })
          }
        </SortedTable>
      )}
      {adding && <ChooseGuest guests={candidates} onClose={() => setAdding(false)} />}
    </Panel>
  );
}

function ChooseGuest({ guests, onClose }: { guests: readonly Guest[]; onClose: () => void }) {
  const t = useText();
  const [vmid, setVmid] = useState(String(guests[0]?.vmid));
  return (
    <Dialog
      title={t.allReplication.choose}
      attempt={{ failure: undefined, working: false }}
      submit={t.allReplication.open}
      onSubmit={() => goTo({ view: "guest", vmid: Number(vmid), tab: "replication" })}
      onClose={onClose}
    >
      <SelectField
        id="guest"
        label={t.anyGuest}
        value={vmid}
        options={guests.map((guest) => ({ value: String(guest.vmid), label: labelOf(guest) }))}
        onChange={setVmid}
      />
    </Dialog>
  );
}
