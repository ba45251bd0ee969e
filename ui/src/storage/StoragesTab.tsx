/** The section Storage: the storages of all nodes. Adds, changes and removes them. */

import { useState } from "react";
import { Button, DropdownItem } from "@patternfly/react-core";
import { useRights } from "../api/rights";
import {
  removeStorage,
  useStorageEntries,
  useStorageKinds,
  type StorageEntry,
  type StorageKind,
} from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Menu } from "../shell/Menu";
import { ByteUsage, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { StateText } from "../tree/icons";
import type { Cluster } from "../tree/model";
import { AddDialog } from "./AddDialog";
import { EditDialog } from "./EditDialog";
import { placeOf } from "./kinds";
import { contentText } from "./model";
import { useDeclaredText } from "./SettingFields";

export function StoragesTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const entries = useStorageEntries();
  const canEdit = useRights()("/storage", "Datastore.Allocate") && cluster.quorate;
  const kinds = useStorageKinds();
  const say = useDeclaredText();
  const [kindToAdd, setKindToAdd] = useState<StorageKind>();
  const [entryToEdit, setEntryToEdit] = useState<StorageEntry>();
  const [entryToRemove, setEntryToRemove] = useState<StorageEntry>();
  if (!entries.data || !kinds.data) {
    return <Loading error={entries.error ?? kinds.error} />;
  }
  const kindOf = (entry: StorageEntry) => kinds.data.find(({ type }) => type === entry.type);
  const locationOf = (entry: StorageEntry) => placeOf(entry, kindOf(entry));
  return (
    <Panel
      title={t.tab.storage}
      aside={
        <Menu label={t.storageEntries.add} isDisabled={!canEdit}>
          {kinds.data
            .toSorted((a, b) => say(a.title).localeCompare(say(b.title)))
            .map((kind) => (
              <DropdownItem key={kind.type} onClick={() => setKindToAdd(kind)}>
                {say(kind.title)}
              </DropdownItem>
            ))}
        </Menu>
      }
    >
      {entries.data.length === 0 && <p className="kv-quiet">{t.storageEntries.none}</p>}
      {entries.data.length > 0 && (
        <SortedTable
          rows={entries.data}
          columns={[
            [t.column.storage, ({ storage }) => storage],
            [t.column.state],
            [t.fact.room, ({ storage }) => usageOf(storage, cluster).used],
            [wide(t.fact.kind), ({ type }) => type],
            [wide(t.storageEntries.place), locationOf],
            [wide(t.fact.content), ({ content }) => contentText(content, t.files.types)],
          ]}
        >
          {(shown) =>
            shown.map((entry) => (
              <tr key={entry.storage}>
                <th scope="row">
                  <Name name={entry.storage} cluster={cluster} />
                  <Trouble of={entry} />
                </th>
                <td>
                  <State entry={entry} cluster={cluster} />
                </td>
                <td>
                  <ByteUsage name={t.fact.room} {...usageOf(entry.storage, cluster)} />
                </td>
                <td className="kv-wide">{entry.type}</td>
                <td className="kv-wide kv-mono kv-notes">{locationOf(entry)}</td>
                <td className="kv-wide">{contentText(entry.content, t.files.types)}</td>
                <td className="kv-acts">
                  {canEdit && (
                    <span>
                      <Button
                        variant="link"
                        isInline
                        aria-label={t.storageEntries.editOf(entry.storage)}
                        onClick={() => setEntryToEdit(entry)}
                      >
                        {t.ha.edit}
                      </Button>
                      <Button
                        variant="link"
                        isInline
                        aria-label={t.storageEntries.removeOf(entry.storage)}
                        onClick={() => setEntryToRemove(entry)}
                      >
                        {t.storageEntries.remove}
                      </Button>
                    </span>
                  )}
                </td>
              </tr>
            ))
          }
        </SortedTable>
      )}
      {kindToAdd && (
        <AddDialog kind={kindToAdd} nodes={cluster.nodes} onClose={() => setKindToAdd(undefined)} />
      )}
      {entryToEdit && (
        <EditDialog
          entry={entryToEdit}
          kind={kindOf(entryToEdit)}
          nodes={cluster.nodes.map(({ name }) => name)}
          onClose={() => setEntryToEdit(undefined)}
        />
      )}
      {entryToRemove !== undefined && (
        <RemoveDialog
          storage={entryToRemove.storage}
          keepsPassword={kindOf(entryToRemove)?.encrypted === 1 && !entryToRemove["own-password"]}
          onClose={() => setEntryToRemove(undefined)}
        />
      )}
    </Panel>
  );
}

/** Links to a storage's files, on a node that can use the storage. The page's own node comes first. */
function Name({ name, cluster }: { name: string; cluster: Cluster }) {
  const reports = cluster.nodes
    .toSorted((a, b) => Number(b.local) - Number(a.local))
    .flatMap(({ storages }) => storages.filter((storage) => storage.name === name));
  const node = (reports.find(({ available }) => available) ?? reports[0])?.node;
  return node === undefined ? name : <a href={hrefOf({ view: "storage", node, storage: name })}>{name}</a>;
}

/** Returns a storage's used and total bytes. Those of a local storage are the sums of all nodes. */
function usageOf(name: string, cluster: Cluster): { used: number; total: number } {
  const reports = cluster.nodes
    .flatMap(({ storages }) => storages)
    .filter((storage) => storage.name === name && storage.available)
    .map(({ resource }) => resource);
  const counted = reports[0]?.shared ? reports.slice(0, 1) : reports;
  const sum = (key: "disk" | "maxdisk") => counted.reduce((total, report) => total + (report[key] ?? 0), 0);
  return { used: sum("disk"), total: sum("maxdisk") };
}

/** Says whether the online nodes can use a storage. */
function State({ entry, cluster }: { entry: StorageEntry; cluster: Cluster }) {
  const t = useText();
  if (entry.disable) return <StateText state="stopped" text={t.storageEntries.disabled} />;
  const reports = cluster.nodes
    .filter(({ state }) => state !== "offline")
    .flatMap(({ storages }) => storages.filter(({ name }) => name === entry.storage));
  const lacking = reports.filter(({ available }) => !available).map(({ node }) => node);
  if (lacking.length > 0)
    return <span className="kv-bad">{t.storageEntries.missingOn(lacking.join(", "))}</span>;
  const state = reports.length > 0 ? "available" : "unknown";
  return <StateText state={state} text={t.state[state]} />;
}

interface RemoveProps {
  storage: string;
  keepsPassword: boolean;
  onClose: () => void;
}

function RemoveDialog({ storage, keepsPassword, onClose }: RemoveProps) {
  const t = useText();
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeStorage(storage);
      onClose();
    });
  return (
    <Dialog
      title={t.storageEntries.removeAsk(storage)}
      affects={{ type: "storage", id: storage }}
      attempt={state}
      submit={t.storageEntries.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{keepsPassword ? t.restic.removeText : t.storageEntries.removeText}</p>
    </Dialog>
  );
}
