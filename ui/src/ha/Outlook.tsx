/**
 * Shows what would happen to a node's VMs if the node failed, as a table of all nodes or in detail for one
 * node.
 */

import { useOutlook, type GuestFate, type NodeOutlook } from "../api/ha";
import { useText } from "../i18n/text";
import { Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import type { Guest } from "../tree/model";
import { outcomeText, nameOf } from "./model";

/** A table with a row for each node. Renders nothing if there is only one node. */
export function OutlookTable({ guests }: { guests: readonly Guest[] }) {
  const t = useText();
  const rows = useOutlook().data ?? [];
  if (rows.length < 2) return null;
  return (
    <Panel title={t.ha.outlook.title}>
      <div className="kv-scroll">
        <table className="kv-table">
          <thead>
            <tr>
              <th scope="col">{t.ha.outlook.fails}</th>
              <th scope="col">{t.ha.outlook.elsewhere}</th>
              <th scope="col">{t.ha.outlook.off}</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr key={row.node}>
                <th scope="row">
                  <a href={hrefOf({ view: "node", node: row.node })}>{row.node}</a>
                </th>
                <td>
                  <OutcomeList
                    outcomes={row.guests.filter(({ target }) => target !== undefined)}
                    guests={guests}
                  />
                </td>
                <td>
                  {!row.quorate && <div className="kv-bad">{t.ha.outlook.noMajority}</div>}
                  <OutcomeList
                    outcomes={row.guests.filter(({ target }) => target === undefined)}
                    guests={guests}
                  />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </Panel>
  );
}

const MAX_LISTED = 5;

/** Lists what would happen to the first few guests, and says how many more there are. */
function OutcomeList({ outcomes, guests }: { outcomes: readonly GuestFate[]; guests: readonly Guest[] }) {
  const t = useText();
  const more = outcomes.length - MAX_LISTED;
  return (
    <>
      {outcomes.slice(0, MAX_LISTED).map((outcome) => (
        <div key={outcome.vmid}>
          {nameOf(`vm:${outcome.vmid}`, guests)} <span className="kv-quiet">{outcomeText(outcome, t)}</span>
        </div>
      ))}
      {more > 0 && <div className="kv-quiet">{t.ha.outlook.more(more)}</div>}
      {outcomes.length === 0 && <span className="kv-quiet">{t.ha.outlook.nobody}</span>}
    </>
  );
}

/**
 * Shows what would happen to each guest if this node failed, and what a shutdown or reboot does to its HA
 * guests.
 */
export function NodeOutlookPanel({ node, guests }: { node: string; guests: readonly Guest[] }) {
  const t = useText();
  const rows = useOutlook().data ?? [];
  const row = rows.find((outlook) => outlook.node === node);
  if (rows.length < 2 || row === undefined) return null;
  return (
    <Panel title={t.ha.outlook.of(node)}>
      {!row.quorate && <p className="kv-bad">{t.ha.outlook.noMajority}</p>}
      {row.guests.length === 0 ? (
        <p className="kv-quiet">{t.ha.outlook.empty}</p>
      ) : (
        <Facts facts={factsOf(row, guests, t)} />
      )}
    </Panel>
  );
}

function factsOf(row: NodeOutlook, guests: readonly Guest[], t: ReturnType<typeof useText>) {
  const { then, shutdown, reboot } = t.ha.outlook;
  return [
    ...row.guests.map((outcome) => [nameOf(`vm:${outcome.vmid}`, guests), outcomeText(outcome, t)] as const),
    [shutdown, then[row.shutdown]] as const,
    [reboot, then[row.reboot]] as const,
  ];
}
