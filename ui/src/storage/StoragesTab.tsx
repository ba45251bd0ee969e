/** Datacenter → Storage: the storages of all nodes. Adds directories, file servers and repositories. */

import { useState } from "react";
import { Alert, Button, DropdownItem, Spinner } from "@patternfly/react-core";
import { useRights } from "../api/rights";
import { removeStorage, useStorageEntries, type StorageEntry } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Menu } from "../shell/Menu";
import { Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import type { Cluster } from "../tree/model";
import { DirectoryDialog } from "./DirectoryDialog";
import { ResticDialog } from "./ResticDialog";
import { ServerDialog } from "./ServerDialog";

export function StoragesTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const entries = useStorageEntries();
  const canEdit = useRights()("/storage", "Datastore.Allocate") && cluster.quorate;
  const [typeToAdd, setTypeToAdd] = useState<"dir" | "nfs" | "cifs" | "restic">();
  const [entryToRemove, setEntryToRemove] = useState<StorageEntry>();
  if (!entries.data) {
    return entries.error ? (
      <Alert isInline variant="warning" title={entries.error.message} />
    ) : (
      <Spinner aria-label={t.loading} />
    );
  }
  return (
    <Panel
      title={t.tab.storage}
      aside={
        <Menu label={t.storageEntries.add} look="secondary" isDisabled={!canEdit}>
          <DropdownItem onClick={() => setTypeToAdd("dir")}>{t.storageEntries.directory}</DropdownItem>
          <DropdownItem onClick={() => setTypeToAdd("nfs")}>NFS</DropdownItem>
          <DropdownItem onClick={() => setTypeToAdd("cifs")}>SMB/CIFS</DropdownItem>
          <DropdownItem onClick={() => setTypeToAdd("restic")}>{t.restic.choice}</DropdownItem>
        </Menu>
      }
    >
      {entries.data.length === 0 && <p className="kv-quiet">{t.storageEntries.none}</p>}
      {entries.data.length > 0 && (
        <Table columns={[t.column.storage, t.fact.kind, t.storageEntries.place, wide(t.fact.content)]}>
          {entries.data.map((entry) => (
            <tr key={entry.storage}>
              <th scope="row">{entry.storage}</th>
              <td>{entry.type}</td>
              <td className="kv-mono">{locationOf(entry)}</td>
              <td className="kv-wide">{contentOf(entry, t.files.types)}</td>
              <td className="kv-acts">
                {canEdit && (
                  <Button
                    variant="link"
                    isInline
                    aria-label={t.storageEntries.removeOf(entry.storage)}
                    onClick={() => setEntryToRemove(entry)}
                  >
                    {t.storageEntries.remove}
                  </Button>
                )}
              </td>
            </tr>
          ))}
        </Table>
      )}
      {typeToAdd === "dir" && (
        <DirectoryDialog
          nodes={cluster.nodes.map(({ name }) => name)}
          onClose={() => setTypeToAdd(undefined)}
        />
      )}
      {(typeToAdd === "nfs" || typeToAdd === "cifs") && (
        <ServerDialog
          type={typeToAdd}
          node={cluster.nodes.find(({ state }) => state === "online")?.name}
          onClose={() => setTypeToAdd(undefined)}
        />
      )}
      {typeToAdd === "restic" && <ResticDialog onClose={() => setTypeToAdd(undefined)} />}
      {entryToRemove !== undefined && (
        <RemoveDialog entry={entryToRemove} onClose={() => setEntryToRemove(undefined)} />
      )}
    </Panel>
  );
}

/** Returns where a storage keeps its data: an export or share on a server, a repository, or a directory. */
function locationOf({ server, export: exported, share, path, repository }: StorageEntry): string {
  if (server === undefined) return repository ?? path ?? "";
  return share === undefined ? `${server}:${exported ?? ""}` : `//${server}/${share}`;
}

function contentOf({ content }: StorageEntry, labels: Readonly<Record<string, string>>): string {
  return content
    .split(",")
    .map((type) => labels[type] ?? type)
    .join(", ");
}

function RemoveDialog({ entry: { storage, type }, onClose }: { entry: StorageEntry; onClose: () => void }) {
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
      attempt={state}
      submit={t.storageEntries.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{type === "restic" ? t.restic.removeText : t.storageEntries.removeText}</p>
    </Dialog>
  );
}
