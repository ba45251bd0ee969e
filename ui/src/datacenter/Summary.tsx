/** The overview: the totals and the problems first, then the load, and what a failure would do or has done. */

import { Failures } from "../ha/Failures";
import { OutlookTable } from "../ha/Outlook";
import { ProblemsPanel } from "../problems/ProblemsPanel";
import { laterView } from "../shell/later";
import { hasPeers, type Cluster } from "../tree/model";
import { BusiestNodes } from "./NodesTable";
import { QuorumCard, useCurrentQuorum } from "./QuorumCard";
import { StoragesPanel } from "./StoragesPanel";
import { TotalTiles } from "./TotalTiles";

const FirstSteps = laterView(async () => (await import("./FirstSteps")).FirstSteps);

export function Summary({ cluster }: { cluster: Cluster }) {
  const quorum = useCurrentQuorum();
  return (
    <div className="kv-stack">
      <TotalTiles cluster={cluster} />
      <ProblemsPanel cluster={cluster} />
      {cluster.guests.length <= 1 && <FirstSteps cluster={cluster} />}
      <div className="kv-halves">
        <BusiestNodes cluster={cluster} />
        <StoragesPanel cluster={cluster} />
      </div>
      {quorum.clustered && (
        <div className="kv-thirds">
          {hasPeers(cluster) && <OutlookTable cluster={cluster} />}
          <QuorumCard quorum={quorum} cluster={cluster} />
        </div>
      )}
      <Failures />
    </div>
  );
}
