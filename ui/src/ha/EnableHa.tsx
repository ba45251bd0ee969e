/** Warns if the HA services don't run on all online nodes, and offers to enable them. */

import { Alert } from "@patternfly/react-core";
import { enableHa } from "../api/ha";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { missingDaemons, type HaStatus } from "./model";

const ENABLE_COMMAND = "systemctl enable --now pve-ha-lrm pve-ha-crm";

export function EnableHa({ ha }: { ha: HaStatus }) {
  const t = useText();
  const may = useRights();
  const { failure, working, attempt } = useAttempt();
  const missing = missingDaemons(ha, t);
  if (missing === undefined) return null;
  const without = ha.agents.filter(({ state }) => state === "missing");
  // If only the master is missing, nobody knows which node lacks its service.
  const nodes = (without.length > 0 ? without : ha.agents.filter(({ state }) => state !== "offline")).map(
    ({ node }) => node,
  );
  const allowed = nodes.every((node) => may(`/nodes/${node}`, "Sys.Modify"));
  const enable = async () => {
    const answers = await Promise.allSettled(nodes.map(enableHa));
    const errors = answers.flatMap((answer, index) =>
      answer.status === "rejected" ? [`${nodes[index] ?? ""}: ${(answer.reason as Error).message}`] : [],
    );
    if (errors.length > 0) throw new Error(errors.join("\n"));
  };
  return (
    <Alert isInline variant="warning" title={missing}>
      <p>{t.ha.enableText}</p>
      <p className="kv-spaced">
        <Act
          name={t.ha.enableOn(nodes.join(", "))}
          refused={allowed ? (working ? t.loading : undefined) : t.rights.lacks("Sys.Modify")}
          onClick={() => void attempt(enable)}
        />
      </p>
      {failure !== undefined && (
        <p className="kv-spaced kv-notes" role="alert">
          {`${failure}\n${t.ha.enable} `}
          <code>{ENABLE_COMMAND}</code>
        </p>
      )}
    </Alert>
  );
}
