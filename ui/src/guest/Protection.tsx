/** Shows the server's verdict about a guest's backup, replica and HA. Each part links to its view. */

import { useVerdicts } from "../api/verdicts";
import { useText } from "../i18n/text";
import { useVerdictText } from "../i18n/verdict";
import { Findings, findingsOf, type Part } from "../protection/Findings";
import { Act, Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { isHibernated, type Cluster, type Guest } from "../tree/model";
import { privilegeFor } from "./choices";
import { useGuestActions } from "./GuestActions";
import { useRefusal } from "./refusal";

interface Props {
  guest: Guest;
  cluster: Cluster;
}

export function Protection({ guest, cluster }: Props) {
  const t = useText();
  const v = useVerdictText();
  const { vmid, state } = guest;
  const { data, error, dataUpdatedAt } = useVerdicts(vmid);
  const { begin } = useGuestActions();
  const refused = useRefusal(guest, cluster)(privilegeFor("protect"));
  const isOffered = state !== "template" && state !== "unknown" && !isHibernated(guest);
  const part = (name: Part, tab?: "backup" | "replication") => {
    const findings = data?.[0] ? findingsOf(data[0], name) : [];
    if (findings.length === 0) return undefined;
    const href = tab && hrefOf({ view: "guest", vmid, tab });
    return (
      <Findings
        findings={findings}
        nowMs={dataUpdatedAt}
        linkOf={(_, index) => (index === 0 ? href : undefined)}
      />
    );
  };
  return (
    <Panel
      title={t.guest.protection}
      aside={
        isOffered && (
          <Act name={t.guest.protectThis} refused={refused} onClick={() => begin(guest, "protect")} />
        )
      }
    >
      {error ? (
        <p className="kv-quiet">{`${t.unknown}: ${error.message}`}</p>
      ) : (
        <Facts
          facts={[
            [v.parts.backup, part("backup", "backup")],
            [v.parts.replica, part("replica", "replication")],
            [v.failure, part("ha")],
          ]}
        />
      )}
    </Panel>
  );
}
