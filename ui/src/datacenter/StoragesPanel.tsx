/** The storages that most need a look: those that don't answer, and then the fullest. */

import { nodePath } from "../api/paths";
import { DayGraph } from "../graphs/DayGraph";
import { useText } from "../i18n/text";
import { ByteUsage, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { roomy, Table } from "../shell/Table";
import { StateText, StorageIcon } from "../tree/icons";
import { hasPeers, storageKey, storageState, type Cluster, type Storage } from "../tree/model";
import { distinctStorages } from "./totals";

const MAX_LISTED = 6;

const urgencyOf = ({ available, resource: { disk = 0, maxdisk } }: Storage): number =>
  available ? Math.round((100 * disk) / (maxdisk || Infinity)) : 101;

/** Renders nothing if the user sees no storage. */
export function StoragesPanel({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const all = distinctStorages(cluster).sort((a, b) => urgencyOf(b) - urgencyOf(a));
  if (all.length === 0) return null;
  const more = all.length > MAX_LISTED && (
    <a href={hrefOf({ view: "datacenter", tab: "storage" })}>{t.ha.outlook.more(all.length - MAX_LISTED)}</a>
  );
  return (
    <Panel title={t.storages} aside={more}>
      <Table
        hasActions={false}
        columns={[
          t.column.storage,
          ...(hasPeers(cluster) ? [t.column.node] : []),
          t.fact.room,
          roomy(t.graphs.lastDay),
        ]}
      >
        {all.slice(0, MAX_LISTED).map((storage) => {
          const { name, node, available, resource } = storage;
          return (
            <tr key={storageKey(storage)}>
              <th scope="row">
                <a href={hrefOf({ view: "storage", node, storage: name })}>
                  <StorageIcon storage={storage} /> {name}
                </a>
              </th>
              {hasPeers(cluster) && <td>{resource.shared ? t.graphs.shared : node}</td>}
              <td>
                {available ? (
                  <ByteUsage name={t.fact.room} used={resource.disk} total={resource.maxdisk} />
                ) : (
                  <StateText state={storageState(storage)} text={t.state[storageState(storage)]} />
                )}
              </td>
              <td className="kv-roomy">
                {available && (
                  <DayGraph
                    path={`${nodePath(node)}/storage/${encodeURIComponent(name)}`}
                    column="used"
                    capacity="total"
                  />
                )}
              </td>
            </tr>
          );
        })}
      </Table>
    </Panel>
  );
}
