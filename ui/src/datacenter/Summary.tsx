/** The summary: the problems, the quorum, the nodes, and what a failure would do or has done. */

import { useClusterStatus, useConfiguredNodes, useQuorum } from "../api/live";
import { Failures } from "../ha/Failures";
import { usesHa } from "../ha/model";
import { OutlookTable } from "../ha/Outlook";
import { useText } from "../i18n/text";
import { ProblemsPanel } from "../problems/ProblemsPanel";
import { Panel } from "../shell/parts";
import type { Cluster } from "../tree/model";
import { NodesTable } from "./NodesTable";
import { QuorumCard } from "./QuorumCard";
import { readQuorum } from "./quorum";

export function Summary({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const status = useClusterStatus();
  const configured = useConfiguredNodes();
  const answer = useQuorum();
  const quorum = readQuorum(status.data ?? [], configured.data ?? [], answer.data ?? null);
  const running = cluster.guests.filter((guest) => guest.state === "running").length;
  return (
    <div className="kv-stack">
      <ProblemsPanel cluster={cluster} />
      <QuorumCard quorum={quorum} cluster={cluster} />
      <Panel
        title={t.nodes}
        aside={<span className="kv-quiet">{t.guestCount(running, cluster.guests.length - running)}</span>}
      >
        <NodesTable nodes={cluster.nodes} voters={quorum.voters} />
      </Panel>
      <OutlookTable cluster={cluster} />
      <Failures enabled={usesHa(cluster)} />
    </div>
  );
}
