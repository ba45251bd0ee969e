/**
 * The banners above every view.
 * They warn if the server doesn't answer, a proxy buffers events, or quorum is lost.
 */

import { Alert } from "@patternfly/react-core";
import { isBuffered } from "../api/feed";
import { useConfiguredNodes, useQuorum } from "../api/live";
import { useFeed } from "../api/stream";
import type { ClusterStatusRow } from "../api/types";
import { explainQuorum, readQuorum } from "../datacenter/quorum";
import { ReadFailure } from "../errors/Failure";
import { withoutQuorumText } from "../ha/model";
import { useArmedNodes } from "../ha/status";
import { useText } from "../i18n/text";
import type { Cluster } from "../tree/model";

const API_PORT = 8006;

interface Props {
  cluster: Cluster;
  /** Whether the node that serves this page does not answer. */
  silent: boolean;
  failure: Error | null;
  status: ClusterStatusRow[] | undefined;
}

export function Banners({ cluster, silent, failure, status }: Props) {
  const t = useText();
  const configuredNodes = useConfiguredNodes();
  const quorumAnswer = useQuorum();
  const quorum = readQuorum(status ?? [], configuredNodes.data ?? [], quorumAnswer.data ?? null);
  const buffered = useFeed(isBuffered);
  const armed = useArmedNodes(cluster);
  return (
    <div className="kv-banners" aria-live="polite">
      {silent && <NoAnswer cluster={cluster} />}
      {failure && !silent && <ReadFailure error={failure} />}
      {buffered && !failure && !silent && (
        <Alert isInline variant="info" title={t.held.title}>
          {t.held.text}
        </Alert>
      )}
      {status && !quorum.quorate && (
        <Alert isInline variant="danger" title={t.quorum.banner}>
          {[withoutQuorumText(armed, t), t.quorum.bannerWhy, ...explainQuorum(quorum, t)].join(" ")}
        </Alert>
      )}
    </div>
  );
}

/** Says that the page's node does not answer, and links to the same view on the other nodes. */
function NoAnswer({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const links = cluster.nodes.flatMap(({ name, address, local, state }) => {
    if (local || state !== "online" || address === undefined) return [];
    const host = address.includes(":") ? `[${address}]` : address;
    return (
      <a key={name} href={`https://${host}:${API_PORT}/${location.hash}`}>
        {name}
      </a>
    );
  });
  return (
    <Alert isInline variant="warning" title={t.noAnswer}>
      {links.length > 0 && (
        <span className="kv-inline">
          {t.otherPages} {links}
        </span>
      )}
    </Alert>
  );
}
