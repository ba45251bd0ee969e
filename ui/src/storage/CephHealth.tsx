/** The health of the Ceph cluster behind a storage. */

import { Alert } from "@patternfly/react-core";
import { useCephStatus } from "../api/storage";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";

export default function CephHealth({ node, storage }: { node: string; storage: string }) {
  const t = useText();
  const { data, error, isPending } = useCephStatus(node, storage);
  const health = error ? undefined : data?.health;
  const variant =
    health?.status === "HEALTH_OK" ? "success" : health?.status === "HEALTH_WARN" ? "warning" : "danger";
  const checks = Object.entries(health?.checks ?? {}).filter(([, check]) => !check.muted);
  return (
    <Panel title="Ceph">
      {error && <ReadFailure error={error} />}
      {isPending && <Loading />}
      {health && (
        <Alert isInline variant={variant} title={t.cephHealth[variant]}>
          {checks.map(([code, check]) => (
            <p key={code} lang="en">
              {check.summary.message} <span className="kv-quiet">({code})</span>
            </p>
          ))}
        </Alert>
      )}
    </Panel>
  );
}
