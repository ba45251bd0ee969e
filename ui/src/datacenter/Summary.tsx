/** The summary: the problems, what a failure would do or has done, the nodes, the storages and the quorum. */

import { useClusterStatus, useConfiguredNodes, useQuorum } from "../api/live";
import { Failures } from "../ha/Failures";
import { OutlookTable } from "../ha/Outlook";
import { useText } from "../i18n/text";
import { ProblemsPanel } from "../problems/ProblemsPanel";
import { laterView } from "../shell/later";
import { Panel } from "../shell/parts";
import type { Cluster } from "../tree/model";
import { NodesTable } from "./NodesTable";
import { QuorumCard } from "./QuorumCard";
import { readQuorum } from "./quorum";
import { StoragesPanel } from "./StoragesPanel";

const FirstSteps = laterView(async () => (await import("./FirstSteps")).FirstSteps);

export function Summary({ cluster }: { cluster: Cluster }) {
  return (
    <div className="kv-stack">
      <ProblemsPanel cluster={cluster} />
      {cluster.guests.length <= 1 && <FirstSteps cluster={cluster} />}
      <OutlookTable cluster={cluster} />
      <Failures />
      <NodesPanel cluster={cluster} />
      <StoragesPanel cluster={cluster} />
      <QuorumCard quorum={useCurrentQuorum()} cluster={cluster} />
    </div>
  );
}

export function NodesPanel({ cluster, hasActions = false }: { cluster: Cluster; hasActions?: boolean }) {
  const t = useText();
  const { voters } = useCurrentQuorum();
  const running = cluster.guests.filter((guest) => guest.state === "running").length;
  return (
    <Panel
      title={t.nodes}
      aside={<span className="kv-quiet">{t.guestCount(running, cluster.guests.length - running)}</span>}
    >
      <NodesTable cluster={cluster} voters={voters} hasActions={hasActions} />
    </Panel>
  );
}

function useCurrentQuorum() {
  const status = useClusterStatus();
  const configured = useConfiguredNodes();
  const answer = useQuorum();
  return readQuorum(status.data ?? [], configured.data ?? [], answer.data ?? null);
}
