/** The storages of one node, with their content types and free space. */

import { storageState, type Storage } from "../tree/model";
import type { Dictionary } from "../i18n/en";
import { useText } from "../i18n/text";
import { ByteUsage } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { contentText } from "../storage/model";
import { StateText, StorageIcon } from "../tree/icons";

export function StoragesTable({ storages }: { storages: Storage[] }) {
  const t = useText();
  return (
    <SortedTable
      rows={storages}
      hasActions={false}
      columns={[
        [t.column.storage, ({ name }) => name],
        [t.column.state, ({ available }) => Number(available)],
        [wide(t.fact.kind), ({ resource }) => resource.plugintype],
        [wide(t.fact.content), (storage) => contentLabels(storage, t)],
        [t.fact.room, ({ resource }) => resource.disk],
      ]}
    >
      {(shown) => shown.map((storage) => <StorageRow key={storage.name} storage={storage} />)}
    </SortedTable>
  );
}

function StorageRow({ storage }: { storage: Storage }) {
  const t = useText();
  const { name, node, resource } = storage;
  const state = storageState(storage);
  return (
    <tr>
      <th scope="row">
        <a href={hrefOf({ view: "storage", node, storage: name })}>
          <StorageIcon storage={storage} /> {name}
        </a>
      </th>
      <td>
        <StateText state={state} text={t.state[state]} />
      </td>
      <td className="kv-wide">{resource.plugintype}</td>
      <td className="kv-wide">{contentLabels(storage, t)}</td>
      <td>
        <ByteUsage name={t.fact.room} used={resource.disk} total={resource.maxdisk} />
      </td>
    </tr>
  );
}

/** Returns the names of a storage's content types. */
export function contentLabels(storage: Storage, t: Dictionary): string {
  return contentText(storage.resource.content ?? "", t.files.types);
}
