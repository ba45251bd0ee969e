/** Warns if the HA services don't run on all online nodes, and offers to enable them. */

import { Alert } from "@patternfly/react-core";
import { enableHaOn } from "../api/ha";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { missingDaemons, nodesToEnable, type HaStatus } from "./model";

const ENABLE_COMMAND = "systemctl enable --now pve-ha-lrm pve-ha-crm";

export function EnableHa({ ha }: { ha: HaStatus }) {
  const t = useText();
  const may = useRights();
  const { failure, working, attempt } = useAttempt();
  const missing = missingDaemons(ha, t);
  if (missing === undefined) return null;
  const nodes = nodesToEnable(ha);
  const allowed = nodes.every((node) => may(`/nodes/${node}`, "Sys.Modify"));
  return (
    <Alert isInline variant="warning" title={missing}>
      <p>{t.ha.enableText}</p>
      <p className="kv-spaced">
        <Act
          name={t.ha.enableOn(nodes.join(", "))}
          refused={allowed ? (working ? t.loading : undefined) : t.rights.lacks("Sys.Modify")}
          onClick={() => void attempt(() => enableHaOn(nodes))}
        />
      </p>
      {failure !== undefined && (
        <p className="kv-spaced kv-notes" role="alert">
          {`${failure.message}\n${t.ha.enable} `}
          <code>{ENABLE_COMMAND}</code>
        </p>
      )}
    </Alert>
  );
}
