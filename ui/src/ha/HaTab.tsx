/** Protection → HA: the state of the HA daemons, the guests under HA, and the rules. */

import { useState } from "react";
import { useHaResources, useHaStatus } from "../api/ha";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { Act, Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { StateText } from "../tree/icons";
import { sidOf, type Cluster, type Guest } from "../tree/model";
import { ConfirmOffDialog, RemoveDialog, ResourceDialog } from "./dialogs";
import { EnableHa } from "./EnableHa";
import {
  nameOf,
  readHa,
  riskOf,
  stateLabel,
  vmidOf,
  waitReason,
  awaitsConfirmation,
  type HaStatus,
  type ManagedGuest,
} from "./model";
import { Rules } from "./Rules";
import { useElapsedSeconds } from "./status";

type DialogState = { action: "add" } | { action: "edit" | "remove" | "confirm"; managed: ManagedGuest };

export function HaTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const status = useHaStatus();
  const hasRight = useRights();
  const [dialog, setDialog] = useState<DialogState>();
  if (!status.data) {
    return <Loading error={status.error} />;
  }
  const ha = readHa(status.data, cluster.nodes);
  const managedIds = new Set(ha.managed.filter(({ request }) => request !== undefined).map(({ sid }) => sid));
  const unmanaged = cluster.guests.filter(
    (guest) => guest.state !== "template" && !managedIds.has(sidOf(guest)),
  );
  const rightsRefusal = hasRight("/", "Sys.Console") ? undefined : t.rights.lacks("Sys.Console");
  const refused = cluster.quorate ? rightsRefusal : t.cluster.needsQuorum;
  const close = () => setDialog(undefined);
  return (
    <div className="kv-stack">
      <Daemons ha={ha} />
      <Panel
        title={t.ha.resources}
        aside={
          <Act
            name={t.ha.add}
            refused={refused ?? (unmanaged.length === 0 ? t.ha.allManaged : undefined)}
            onClick={() => setDialog({ action: "add" })}
          />
        }
      >
        {ha.managed.length > 0 ? (
          <Resources
            ha={ha}
            receivedAt={status.dataUpdatedAt}
            guests={cluster.guests}
            refused={refused}
            onOpen={setDialog}
          />
        ) : (
          <p className="kv-quiet">{t.ha.none}</p>
        )}
      </Panel>
      <Rules cluster={cluster} refused={refused} />
      {dialog?.action === "add" && <ResourceDialog cluster={cluster} guests={unmanaged} onClose={close} />}
      {dialog?.action === "edit" && (
        <ResourceDialog cluster={cluster} guests={cluster.guests} managed={dialog.managed} onClose={close} />
      )}
      {dialog?.action === "confirm" && <ConfirmOffDialog node={dialog.managed.node} onClose={close} />}
      {dialog?.action === "remove" && (
        <RemoveDialog
          sid={dialog.managed.sid}
          name={nameOf(dialog.managed.sid, cluster.guests)}
          onClose={close}
        />
      )}
    </div>
  );
}

/**
 * Shows the quorum, the HA master and each node's agent.
 * If a daemon is not running, offers to enable it.
 */
function Daemons({ ha }: { ha: HaStatus }) {
  const t = useText();
  const { master } = ha;
  return (
    <Panel title={t.ha.title}>
      <EnableHa ha={ha} />
      <Facts
        facts={[
          [t.ha.quorum, ha.quorate ? t.quorum.quorate : t.ha.noQuorum],
          [t.ha.master, master ? (master.alive ? master.node : t.ha.silent(master.node)) : t.ha.noneYet],
          [t.ha.state, ha.disarmed ? t.ha.disarmed : undefined],
          ...ha.agents.map(({ node, state }) => [`${t.ha.agent} ${node}`, t.ha.agents[state]] as const),
        ]}
      />
    </Panel>
  );
}

interface ResourcesProps {
  ha: HaStatus;
  /** When `ha` was received from the server, in milliseconds. */
  receivedAt: number;
  guests: readonly Guest[];
  refused: string | undefined;
  onOpen: (dialog: DialogState) => void;
}

function Resources({ ha, receivedAt, guests, refused, onOpen }: ResourcesProps) {
  const t = useText();
  const elapsed = useElapsedSeconds(
    receivedAt,
    ha.managed.some(({ fencing, waits }) => (fencing ?? waits) !== undefined),
  );
  const entries = useHaResources().data;
  const waitText = (reason: string | undefined) => reason && t.outage.waits(reason);
  return (
    <SortedTable
      rows={ha.managed}
      columns={[
        [t.column.name, ({ sid }) => nameOf(sid, guests)],
        [t.column.state, ({ state }) => stateLabel(state, t)],
        [wide(t.column.node), ({ node }) => node],
        [t.ha.waitsFor],
        [wide(t.ha.comment), ({ comment }) => comment],
      ]}
    >
      {(shown) =>
        shown.map((managed) => {
          const name = nameOf(managed.sid, guests);
          return (
            <tr key={managed.sid}>
              <th scope="row">
                <a href={hrefOf({ view: "guest", vmid: vmidOf(managed.sid) })}>{name}</a>
                <Trouble of={entries?.find(({ sid }) => sid === managed.sid)} />
              </th>
              <td>
                <StateText
                  state={COLOUR_STATES[managed.state] ?? managed.state}
                  text={stateLabel(managed.state, t)}
                />
              </td>
              <td className="kv-wide">{managed.node}</td>
              <td>
                {waitText(waitReason(managed, ha, t, elapsed)) ?? (
                  <span className="kv-bad">{riskOf(managed, t)}</span>
                )}
                {managed.lack && <span className="kv-line kv-quiet">{managed.lack}</span>}
              </td>
              <td className="kv-wide">{managed.comment}</td>
              <td className="kv-acts">
                {managed.request !== undefined && (
                  <span>
                    {awaitsConfirmation(managed, ha) && (
                      <Act
                        name={t.ha.isOff(managed.node)}
                        refused={refused}
                        onClick={() => onOpen({ action: "confirm", managed })}
                      />
                    )}
                    <Act
                      name={t.ha.edit}
                      label={t.ha.editThis(name)}
                      refused={refused}
                      onClick={() => onOpen({ action: "edit", managed })}
                    />
                    <Act
                      name={t.account.remove}
                      label={t.ha.removeThis(name)}
                      refused={refused}
                      onClick={() => onOpen({ action: "remove", managed })}
                    />
                  </span>
                )}
              </td>
            </tr>
          );
        })
      }
    </SortedTable>
  );
}

/** Maps HA states to the guest and node states whose colours they use. */
const COLOUR_STATES: Readonly<Record<string, string>> = {
  started: "running",
  error: "offline",
  fence: "offline",
  recovery: "unknown",
  freeze: "unknown",
};
