/**
 * Tells the user after a join that the page still uses the node's old certificate, and offers to switch to
 * the cluster's.
 */

import { useState } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { adoptClusterCertificate, usePageCertificate } from "../api/cluster";
import { useText } from "../i18n/text";
import { Failure, useAttempt } from "../shell/form";
import { Facts } from "../shell/parts";

/** How long to wait for the server to load the certificate, before the page is reloaded. */
const RELOAD_DELAY_MS = 1500;

/** Renders nothing unless the page still uses the certificate from before the join. */
export function Certificate({ node, boxed = false }: { node: string; boxed?: boolean }) {
  const t = useText();
  const certificate = usePageCertificate(node).data;
  const { failure, working, attempt } = useAttempt();
  const [switched, setSwitched] = useState(false);
  if (switched) return <Alert isInline variant="success" title={t.certificate.taken} />;
  if (certificate?.shows !== "former") return null;
  const switchCertificate = () =>
    attempt(async () => {
      await adoptClusterCertificate(node);
      setSwitched(true);
      setTimeout(() => location.reload(), RELOAD_DELAY_MS);
    });
  return (
    <section
      className={boxed ? "kv-panel kv-certificate" : "kv-certificate"}
      aria-label={t.certificate.title}
    >
      <Alert isInline variant="info" title={t.certificate.former}>
        <p>{t.certificate.text}</p>
      </Alert>
      <Facts
        facts={[
          [t.certificate.present, <span className="kv-mono">{certificate.fingerprint}</span>],
          [t.certificate.clusters, <span className="kv-mono">{certificate.cluster_fingerprint}</span>],
        ]}
      />
      <Failure text={failure} />
      <div>
        <Button size="sm" isLoading={working} isDisabled={working} onClick={() => void switchCertificate()}>
          {t.certificate.take}
        </Button>
      </div>
    </section>
  );
}
