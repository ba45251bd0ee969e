/**
 * The banners above every view.
 * They warn if the server doesn't answer, a proxy buffers events, or quorum is lost.
 */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { ApiError } from "../api/client";
import { isBuffered } from "../api/feed";
import { useConfiguredNodes, useQuorum } from "../api/live";
import { useSession } from "../api/session";
import { useFeed } from "../api/stream";
import type { ClusterStatusRow } from "../api/types";
import { explainQuorum, readQuorum } from "../datacenter/quorum";
import { useShortWait } from "../datacenter/shortWait";
import { ReadFailure } from "../errors/Failure";
import { withoutQuorumText } from "../ha/model";
import { useArmedNodes } from "../ha/status";
import { useText } from "../i18n/text";
import type { Cluster } from "../tree/model";
import { laterDialog } from "./later";
import { Act } from "./parts";

const RescueDialog = laterDialog(async () => (await import("../cluster/RescueDialog")).RescueDialog);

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
  const wait = useShortWait();
  const buffered = useFeed(isBuffered);
  const armed = useArmedNodes(cluster);
  const session = useSession();
  const [isRescuing, setRescuing] = useState(false);
  const mayRescue = session.state === "in" && session.user === "root@pam";
  // A refused ticket is either renewed, or the login says why it is not.
  const isRenewing = failure instanceof ApiError && failure.status === 401;
  const lacksNodes = cluster.nodes.some(({ state }) => state !== "online");
  return (
    <div className="kv-banners" aria-live="polite">
      {silent && <NoAnswer cluster={cluster} />}
      {failure && !silent && !isRenewing && <ReadFailure error={failure} />}
      {buffered && !failure && !silent && (
        <Alert isInline variant="info" title={t.held.title}>
          {t.held.text}
        </Alert>
      )}
      {wait && (
        <Alert isInline variant="info" title={wait.title}>
          {wait.text} {quorum.awaited.length > 0 && armed.length > 0 && withoutQuorumText(armed, t)}
        </Alert>
      )}
      {status && !quorum.quorate && !wait && (
        <Alert isInline variant="danger" title={t.quorum.banner}>
          {[withoutQuorumText(armed, t), t.quorum.bannerWhy, ...explainQuorum(quorum, t)].join(" ")}
          {mayRescue && lacksNodes && (
            <div className="kv-spaced">
              <Act name={t.adoption.open} onClick={() => setRescuing(true)} />
            </div>
          )}
        </Alert>
      )}
      {isRescuing && <RescueDialog cluster={cluster} onClose={() => setRescuing(false)} />}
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
