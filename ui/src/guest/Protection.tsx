/** Shows the server's verdict about a guest's backup, replica and HA. Each part links to its view. */

import { Button } from "@patternfly/react-core";
import { useRights } from "../api/rights";
import { setNeed, useVerdicts, type Finding } from "../api/verdicts";
import { useText } from "../i18n/text";
import { useVerdictText } from "../i18n/verdict";
import { Findings, findingsOf, remedyOf, type Part } from "../protection/Findings";
import { awaitsNode } from "../protection/offer";
import { Failure, useAttempt } from "../shell/form";
import { Act, Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { isHibernated, type Cluster, type Guest } from "../tree/model";
import { privilegeFor } from "./choices";
import { useGuestActions } from "./GuestActions";
import { useRefusal } from "./refusal";

/** The findings that end if the user says that the guest does without. */
const WAIVABLE = new Set<Finding["code"]>(["backup-none", "backup-no-job", "ha-none"]);

interface Props {
  guest: Guest;
  cluster: Cluster;
}

export function Protection({ guest, cluster }: Props) {
  const t = useText();
  const v = useVerdictText();
  const { vmid, state } = guest;
  const { data, error, isPending, dataUpdatedAt } = useVerdicts(vmid);
  const { begin } = useGuestActions();
  const refusal = useRefusal(guest, cluster);
  const refused = refusal(privilegeFor("protect"));
  const changesJobs = useRights()("/", "Sys.Modify");
  const { failure, attempt } = useAttempt();
  const waiver = (need: Part, { code }: Finding) => {
    const isWaived = code === `${need}-needless`;
    if (need === "replica" || !(isWaived || WAIVABLE.has(code)) || refusal("VM.Config.Options")) return null;
    return (
      <Button variant="link" isInline onClick={() => void attempt(() => setNeed(vmid, need, isWaived))}>
        {isWaived ? v.demand : v.waive}
      </Button>
    );
  };
  const isOffered =
    data?.[0]?.level !== "fine" &&
    !(data?.[0] && awaitsNode(data[0], cluster.nodes)) &&
    !isPending &&
    state !== "template" &&
    state !== "unknown" &&
    !isHibernated(guest);
  const part = (name: Part, tab?: "timeline" | "replication") => {
    const findings = data?.[0] ? findingsOf(data[0], name) : [];
    if (findings[0] === undefined) return undefined;
    const href = tab && hrefOf({ view: "guest", vmid, tab });
    return (
      <Findings
        findings={findings}
        action={waiver(name, findings[0])}
        nowMs={dataUpdatedAt}
        linkOf={(finding, index) => (index === 0 ? href : changesJobs ? remedyOf(finding) : undefined)}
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
      <Failure text={failure} />
      {error ? (
        <p className="kv-quiet">{`${t.unknown}: ${error.message}`}</p>
      ) : (
        <Facts
          facts={[
            [v.parts.backup, part("backup", "timeline")],
            [v.parts.replica, part("replica", "replication")],
            [v.failure, part("ha")],
          ]}
        />
      )}
    </Panel>
  );
}
