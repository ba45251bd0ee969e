/** Says how a guest is protected: its last backup, its replicas, and HA. Each fact links to its view. */

import type { ReactNode } from "react";
import { useLastBackups } from "../api/backup";
import { useGuestJobs, type ReplicationRow } from "../api/replication";
import { stateLabel } from "../ha/model";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Act, Facts, Panel } from "../shell/parts";
import { KeptReplicas } from "../replication/KeptReplicas";
import { isOutOfSync, newestPoint, stateOf, syncText } from "../replication/model";
import { hrefOf } from "../shell/route";
import { isHibernated, isOffline, type Cluster, type Guest } from "../tree/model";
import { privilegeFor } from "./choices";
import { MountGaps, useMountGaps } from "./MountGaps";
import { useGuestActions } from "./GuestActions";
import { useRefusal } from "./refusal";

interface Props {
  guest: Guest;
  cluster: Cluster;
}

export function Protection({ guest, cluster }: Props) {
  const { t, language } = useLanguage();
  const { vmid, state, resource } = guest;
  const backup = useLastBackups().data?.find((row) => row.vmid === vmid);
  const canMove = cluster.nodes.length > 1;
  const jobs = useGuestJobs(guest, canMove && state !== "unknown");
  const gaps = useMountGaps(guest, !isOffline(cluster, guest.node));
  const { begin } = useGuestActions();
  const refused = useRefusal(guest, cluster)(privilegeFor("protect"));
  const isOffered = state !== "template" && state !== "unknown" && !isHibernated(guest);
  const link = (tab: "backup" | "replication", text: string, look?: string): ReactNode => (
    <a key={text} className={`kv-line ${look ?? ""}`} href={hrefOf({ view: "guest", vmid, tab })}>
      {text}
    </a>
  );
  const backupFact = () => {
    if (backup === undefined) return undefined;
    if (backup.failed)
      return link("backup", t.guest.backupFailed(dateAndTime(backup.failed, language)), "kv-bad");
    const last = backup.last ? dateAndTime(backup.last, language) : t.guest.noBackup;
    return backup.overdue ? link("backup", t.guest.backupOverdue(last), "kv-late") : link("backup", last);
  };
  const replicaFact = (row: ReplicationRow) => {
    const { target } = row;
    const newest = newestPoint(row);
    const jobState = stateOf(row, 0); // The server says whether the job is overdue.
    const sync = syncText(row, t, language);
    if (sync && isOutOfSync(row)) return link("replication", t.replication.sync.on(target, sync), "kv-late");
    if (jobState === "offline" || isOffline(cluster, target))
      return link("replication", t.guest.replicaOffline(target), "kv-late");
    if (jobState === "failed") return link("replication", t.guest.replicaFailed(target), "kv-bad");
    if (newest === undefined) return link("replication", t.guest.replicaPending(target), "kv-late");
    if (row.replica_state === "unusable")
      return link("replication", t.guest.replicaUnusable(target), "kv-bad");
    return link(
      "replication",
      sync ? t.replication.sync.on(target, sync) : t.guest.replicaOn(target, dateAndTime(newest, language)),
      jobState === "overdue" ? "kv-late" : undefined,
    );
  };
  const replicaFacts = () => {
    if (isOffline(cluster, guest.node)) return <KeptReplicas guest={guest} cluster={cluster} />;
    return jobs?.length === 0 ? link("replication", t.guest.notReplicated) : jobs?.map(replicaFact);
  };
  if (backup === undefined && !canMove && gaps.length === 0) return null;
  const { hastate } = resource;
  const ha =
    hastate === undefined
      ? t.guest.notManaged
      : hastate === "started"
        ? t.guest.managed
        : stateLabel(hastate, t);
  return (
    <Panel
      title={t.guest.protection}
      aside={
        isOffered && (
          <Act name={t.guest.protectThis} refused={refused} onClick={() => begin(guest, "protect")} />
        )
      }
    >
      <Facts
        facts={[
          [t.tab.backup, backupFact()],
          [t.tab.replication, replicaFacts()],
          [t.tab.ha, canMove ? ha : undefined],
        ]}
      />
      <MountGaps gaps={gaps} />
    </Panel>
  );
}
