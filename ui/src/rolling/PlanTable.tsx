/** Shows a plan: the nodes in their order, their guests, and the warnings and obstacles. */

import { Alert } from "@patternfly/react-core";
import type { Plan, PlannedGuest } from "../api/rolling";
import { useRemarkText, useRollingText } from "../i18n/rolling";
import { useLanguage, useText } from "../i18n/text";
import { bytes } from "../i18n/units";
import { Table, wide } from "../shell/Table";
import { labelOf, type Cluster } from "../tree/model";

export function PlanTable({
  plan: { nodes, obstacles, warnings, package: file },
  cluster,
}: {
  plan: Plan;
  cluster: Cluster;
}) {
  const t = useText();
  const r = useRollingText();
  const say = useRemarkText();
  return (
    <>
      <Table
        hasActions={false}
        columns={[t.node, r.column.updates, r.column.reboot, wide(r.column.quorum), t.guests]}
      >
        {nodes.map(
          ({ node, skipped, updates, updates_unknown: isUnknown, reboot, quorate, guests }, index) => (
            <tr key={node}>
              <th scope="row">{skipped ? node : `${index + 1}. ${node}`}</th>
              <td>{isUnknown ? t.state.unknown : updates}</td>
              <td>{r.reboot[reboot]}</td>
              <td className={quorate || skipped ? "kv-wide" : "kv-wide kv-bad"}>
                {!skipped && (quorate ? r.holds : r.lost)}
              </td>
              <td>
                {guests.map((guest) => (
                  <Fate key={guest.vmid} guest={guest} cluster={cluster} />
                ))}
                {guests.length === 0 && (
                  <span className="kv-quiet">
                    {skipped ? `${r.phases.skipped}: ${say(skipped)}` : r.noGuests}
                  </span>
                )}
              </td>
            </tr>
          ),
        )}
      </Table>
      {file && (
        <Alert
          isInline
          component="p"
          variant="info"
          title={r.file.planned(file.version, file.nodes.join(", "))}
        >
          SHA-256: <code className="kv-rolling-checksum">{file.sha256}</code>
        </Alert>
      )}
      {warnings.map((remark) => (
        <Alert key={remark.message} isInline component="p" variant="warning" title={say(remark)} />
      ))}
      {obstacles.length > 0 && (
        <Alert isInline component="p" variant="danger" title={r.blocked}>
          {obstacles.map((remark) => (
            <p key={remark.message}>{say(remark)}</p>
          ))}
          {obstacles.some(({ code }) => code === "immovable") && <p>{r.choose}</p>}
        </Alert>
      )}
    </>
  );
}

function Fate({ guest, cluster }: { guest: PlannedGuest; cluster: Cluster }) {
  const r = useRollingText();
  const { language } = useLanguage();
  const { vmid, fate, ha, target = "", copied, reason } = guest;
  const known = cluster.guests.find((other) => other.vmid === vmid);
  const text =
    fate === "moves"
      ? (ha ? r.movesByHa : r.moves)(target) + (copied ? r.copies(bytes(copied, language)) : "")
      : `${r.fates[fate]} (${reason ?? ""})`;
  return (
    <p className={fate === "blocks" ? "kv-bad" : undefined}>{`${known ? labelOf(known) : vmid}: ${text}`}</p>
  );
}
