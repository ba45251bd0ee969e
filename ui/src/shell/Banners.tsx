/**
 * The banners above every view.
 * They warn if the server doesn't answer, a proxy buffers events, or quorum is lost.
 */

import { Alert } from "@patternfly/react-core";
import { isUnanswered } from "../api/client";
import { isBuffered } from "../api/feed";
import { useConfiguredNodes, useQuorum } from "../api/live";
import { useFeed } from "../api/stream";
import type { ClusterStatusRow } from "../api/types";
import { explainQuorum, readQuorum } from "../datacenter/quorum";
import { useText } from "../i18n/text";

export function Banners({
  failure,
  status,
}: {
  failure: Error | null;
  status: ClusterStatusRow[] | undefined;
}) {
  const t = useText();
  const configuredNodes = useConfiguredNodes();
  const quorumAnswer = useQuorum();
  const quorum = readQuorum(status ?? [], configuredNodes.data ?? [], quorumAnswer.data ?? null);
  const buffered = useFeed(isBuffered);
  const unreachable = isUnanswered(failure);
  return (
    <div className="kv-banners" aria-live="polite">
      {failure && <Alert isInline variant="warning" title={unreachable ? t.noAnswer : failure.message} />}
      {buffered && !failure && (
        <Alert isInline variant="info" title={t.held.title}>
          {t.held.text}
        </Alert>
      )}
      {status && !quorum.quorate && (
        <Alert isInline variant="danger" title={t.quorum.banner}>
          {[t.quorum.bannerWhy, ...explainQuorum(quorum, t)].join(" ")}
        </Alert>
      )}
    </div>
  );
}
