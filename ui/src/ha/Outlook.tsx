/**
 * Shows what would happen to a node's VMs if the node failed, as a table of all nodes or in detail for one
 * node.
 */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { useOutlook, type GuestFate, type NodeOutlook } from "../api/ha";
import { useText } from "../i18n/text";
import { SyncLine, useSyncJobs } from "../replication/sync";
import { Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { isOffline, plannedStateOf, labelsOf, type Cluster, type Guest } from "../tree/model";
import {
  fatesOf,
  outcomeText,
  nameOf,
  remarksOf,
  withoutQuorumText,
  type ArmedNode,
  type Fate,
} from "./model";
import { useArmedNodes } from "./status";

const FIRST_NODES = 6;

/**
 * A table with a row for each node. Renders nothing if there is only one node.
 * A large cluster shows the worst cases first, and the other nodes on request.
 */
export function OutlookTable({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const { guests } = cluster;
  const armed = useArmedNodes(cluster);
  const rows = useOutlook().data ?? [];
  const [showsAll, setShowsAll] = useState(false);
  if (rows.length < 2) return null;
  const harmOf = (row: NodeOutlook) =>
    isOffline(cluster, row.node) || losesMajority(row)
      ? guests.length + 1
      : fatesOf(row).filter((fate) => !startsElsewhere(fate)).length;
  const sorted = rows.length > FIRST_NODES ? rows.toSorted((a, b) => harmOf(b) - harmOf(a)) : rows;
  const shown = showsAll ? sorted : sorted.slice(0, FIRST_NODES);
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
            {shown.map((row) => (
              <tr key={row.node}>
                <th scope="row">
                  <a href={hrefOf({ view: "node", node: row.node })}>{row.node}</a>
                </th>
                {plannedStateOf(cluster, row.node) ? (
                  <td colSpan={2} className="kv-quiet">
                    {t.sleep.planned}
                  </td>
                ) : isOffline(cluster, row.node) ? (
                  <td colSpan={2} className="kv-bad">
                    {t.ha.outlook.failed(
                      labelsOf(guests.filter(({ node, state }) => node === row.node && state !== "template")),
                    )}
                  </td>
                ) : (
                  <>
                    <td>
                      <OutcomeList outcomes={fatesOf(row).filter(startsElsewhere)} guests={guests} />
                    </td>
                    <td>
                      <NoMajority row={row} armed={armed} />
                      <OutcomeList
                        outcomes={fatesOf(row).filter((fate) => !startsElsewhere(fate))}
                        quiet={!row.quorate}
                        guests={guests}
                      />
                    </td>
                  </>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {shown.length < rows.length && (
        <Button variant="link" isInline onClick={() => setShowsAll(true)}>
          {t.lists.more(rows.length - shown.length)}
        </Button>
      )}
    </Panel>
  );
}

const startsElsewhere = ({ target }: Fate): boolean => target !== undefined;

const losesMajority = (row: NodeOutlook): boolean =>
  !row.quorate || Boolean(row.resets?.length) || Boolean(row.pauses?.length);

/** Says what happens to the other nodes if they lose their majority with the row's node. */
function NoMajority({ row, armed }: { row: NodeOutlook; armed: readonly ArmedNode[] }) {
  const t = useText();
  if (!losesMajority(row)) return null;
  const others = armed.filter(({ name }) => name !== row.node);
  return (
    <p className="kv-late">
      {row.quorate ? t.ha.outlook.fewAgents : t.ha.outlook.noMajority}{" "}
      {others.length > 0 && withoutQuorumText(others, t)}
    </p>
  );
}

const MAX_LISTED = 5;

function Remarks({ outcome, guests }: { outcome: GuestFate; guests: readonly Guest[] }) {
  const job = useSyncJobs(guests.filter(({ vmid }) => vmid === outcome.vmid)).get(outcome.vmid);
  return (
    <>
      <SyncLine job={job} />
      {remarksOf(outcome).map((remark) => (
        <small key={remark} className="kv-line kv-late">
          {remark}
        </small>
      ))}
    </>
  );
}

/**
 * Lists what would happen to the first few guests, and says how many more there are.
 * `quiet` leaves out the word "none".
 */
function OutcomeList({
  outcomes,
  guests,
  quiet = false,
}: {
  outcomes: readonly Fate[];
  guests: readonly Guest[];
  quiet?: boolean;
}) {
  const t = useText();
  const more = outcomes.length - MAX_LISTED;
  return (
    <>
      {outcomes.slice(0, MAX_LISTED).map((outcome) => (
        <div key={outcome.vmid}>
          {nameOf(`vm:${outcome.vmid}`, guests)}{" "}
          <span className={outcome.target === undefined ? "kv-late" : "kv-quiet"}>
            {outcomeText(outcome, t)}
          </span>
          <Remarks outcome={outcome} guests={guests} />
        </div>
      ))}
      {more > 0 && <div className="kv-quiet">{t.ha.outlook.more(more)}</div>}
      {outcomes.length === 0 && !quiet && <span className="kv-quiet">{t.ha.outlook.nobody}</span>}
    </>
  );
}

/**
 * Shows what would happen to each guest if this node failed, and what a shutdown or reboot does to its HA
 * guests.
 */
export function NodeOutlookPanel({ node, cluster }: { node: string; cluster: Cluster }) {
  const t = useText();
  const { guests } = cluster;
  const armed = useArmedNodes(cluster);
  const rows = useOutlook().data ?? [];
  const row = rows.find((outlook) => outlook.node === node);
  if (rows.length < 2 || row === undefined || isOffline(cluster, node)) return null;
  return (
    <Panel title={t.ha.outlook.of(node)}>
      <NoMajority row={row} armed={armed} />
      {fatesOf(row).length === 0 ? (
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
    ...fatesOf(row).map(
      (outcome) =>
        [
          nameOf(`vm:${outcome.vmid}`, guests),
          <>
            {outcomeText(outcome, t)}
            <Remarks outcome={outcome} guests={guests} />
          </>,
        ] as const,
    ),
    [shutdown, then[row.shutdown]] as const,
    [reboot, then[row.reboot]] as const,
  ];
}
