/** A guest's backups, with buttons to create, restore, protect, test and delete them. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import {
  backUp,
  protect,
  takesBackups,
  testBackup,
  useBackups,
  type BackupRow,
  type BackupLocation,
} from "../api/backup";
import { useJobsIf } from "../api/backupJobs";
import { useStorages } from "../api/guest";
import { useRights } from "../api/rights";
import { deleteVolume } from "../api/storage";
import { MountGaps, useMountGaps } from "../guest/MountGaps";
import type { Refusal } from "../guest/refusal";
import { useLanguage, useText } from "../i18n/text";
import { bytes, dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Failure, Field, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Guest, type Node } from "../tree/model";
import { lastTestText } from "./lastTest";
import { backupLocations, usualStorage } from "./places";
import { RestoreDialog } from "./RestoreDialog";

type DialogState =
  { action: "make" } | { action: "restore"; row: BackupRow } | { action: "delete"; row: BackupRow };

interface Props {
  guest: Guest;
  nodes: readonly Node[];
  refusal: Refusal;
}

export default function BackupTab({ guest, nodes, refusal }: Props) {
  const { t, language } = useLanguage();
  const visible = useStorages(guest.node).data;
  const storages = takesBackups(visible ?? []);
  const hidden =
    !useRights()("/storage", "Datastore.Audit") && visible !== undefined && storages.length === 0;
  const locations = backupLocations(guest.node, storages, nodes);
  const backups = useBackups(guest.vmid, locations.reachable);
  const [dialog, setDialog] = useState<DialogState>();
  const { failure, attempt } = useAttempt();
  const { follow } = useTaskFocus();
  const refused = refusal("VM.Backup") ?? (hidden ? t.backup.hidden : undefined);
  const close = () => setDialog(undefined);
  const rows = backups.data?.rows ?? [];
  const unreachable = [...(backups.data?.silent ?? []), ...locations.unreachable];
  const nameOf = ({ node, storage }: BackupLocation) =>
    node === guest.node ? storage : t.backup.on(storage, node);
  const actionButton = (text: string, name: string, onClick: () => void) => (
    <Button variant="link" isInline isDisabled={refused !== undefined} aria-label={name} onClick={onClick}>
      {text}
    </Button>
  );
  return (
    <Panel
      title={t.tab.backup}
      aside={<Act name={t.backup.make} refused={refused} onClick={() => setDialog({ action: "make" })} />}
    >
      <Failure text={failure} />
      {backups.data !== undefined && rows.length === 0 && (hidden || unreachable.length === 0) && (
        <p className="kv-quiet">{hidden ? t.backup.hidden : t.backup.none}</p>
      )}
      {unreachable.length > 0 && (
        <p className="kv-quiet">{t.backup.silent(unreachable.map(nameOf).join(", "))}</p>
      )}
      {rows.length > 0 && (
        <SortedTable
          rows={rows}
          columns={[
            [t.backup.made, ({ ctime }) => ctime],
            [t.backup.storage, ({ volid }) => volid],
            [wide(t.backup.size), ({ size }) => size],
            [wide(t.backup.notes), ({ notes }) => notes],
            [t.backup.tested],
          ]}
        >
          {(shown) =>
            shown.map((row) => {
              const created = dateAndTime(row.ctime ?? 0, language);
              return (
                <tr key={row.volid}>
                  <th scope="row">
                    {created}
                    {row.earlier ? <div className="kv-quiet">{t.backup.earlier}</div> : null}
                  </th>
                  <td>{nameOf({ node: row.node, storage: row.volid.split(":")[0] ?? "" })}</td>
                  <td className="kv-wide">{row.size !== undefined && bytes(row.size, language)}</td>
                  <td className="kv-wide kv-notes">{row.notes}</td>
                  <LastTestCell row={row} now={backups.dataUpdatedAt / 1000} />
                  <td className="kv-acts">
                    <span>
                      {actionButton(t.backup.restore, t.backup.restoreOf(created), () =>
                        setDialog({ action: "restore", row }),
                      )}
                      {actionButton(
                        t.backup.test,
                        t.backup.testOf(created),
                        () => void attempt(async () => follow(await testBackup(row.node, row.volid))),
                      )}
                      {actionButton(
                        row.protected ? t.backup.release : t.backup.protect,
                        row.protected ? t.backup.releaseOf(created) : t.backup.protectOf(created),
                        () => void attempt(() => protect(row.node, row.volid, !row.protected)),
                      )}
                      {!row.protected &&
                        actionButton(t.backup.delete, t.backup.deleteOf(created), () =>
                          setDialog({ action: "delete", row }),
                        )}
                    </span>
                  </td>
                </tr>
              );
            })
          }
        </SortedTable>
      )}
      {dialog?.action === "make" && <BackupDialog guest={guest} storages={storages} onClose={close} />}
      {dialog?.action === "restore" && (
        <RestoreDialog row={dialog.row} guests={nodes.flatMap(({ guests }) => guests)} onClose={close} />
      )}
      {dialog?.action === "delete" && (
        <DeleteDialog
          row={dialog.row}
          created={dateAndTime(dialog.row.ctime ?? 0, language)}
          onClose={close}
        />
      )}
    </Panel>
  );
}

/** The result and the age of the last restore test. */
function LastTestCell({ row, now }: { row: BackupRow; now: number }) {
  const t = useText();
  const state = row.verification?.state;
  return (
    <td
      className={state === "failed" ? "kv-bad" : state ? undefined : "kv-quiet"}
      title={row.verification?.text}
    >
      {lastTestText(t, row, now)}
    </td>
  );
}

function BackupDialog({
  guest,
  storages,
  onClose,
}: {
  guest: Guest;
  storages: readonly string[];
  onClose: () => void;
}) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [chosen, setStorage] = useState<string>();
  const jobs = useJobsIf(useRights()("/", "Sys.Audit"));
  const rows = useStorages(guest.node).data ?? [];
  const storage = chosen ?? usualStorage(guest, rows, jobs.data ?? []);
  const gaps = useMountGaps(guest);
  const [mode, setMode] = useState("snapshot");
  const [notes, setNotes] = useState("");
  const [isProtected, setProtected] = useState(false);
  const { errors, attempt, ...state } = useAttempt("storage", "mode", "notes-template", "protected");
  const submit = () =>
    attempt(async () => {
      const template = notes === "" ? undefined : notes.replaceAll("\\", "\\\\");
      follow(
        await backUp(guest.node, guest.vmid, {
          storage,
          mode,
          "notes-template": template,
          protected: isProtected ? 1 : undefined,
        }),
      );
      onClose();
    });
  return (
    <Dialog
      title={t.backup.makeOf(labelOf(guest))}
      attempt={state}
      submit={t.backup.make}
      ready={storage !== "" && !jobs.isLoading}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {storages.length === 0 && <p>{t.backup.noStorage}</p>}
      <SelectField
        id="storage"
        label={t.backup.storage}
        value={storage}
        options={plain(storages)}
        onChange={setStorage}
        error={errors.storage}
      />
      <SelectField
        id="mode"
        label={t.backup.mode}
        value={mode}
        options={(["snapshot", "stop"] as const).map((value) => ({ value, label: t.backup.modes[value] }))}
        onChange={setMode}
        error={errors.mode}
      />
      <Field
        id="notes-template"
        label={t.backup.notes}
        value={notes}
        onChange={setNotes}
        error={errors["notes-template"]}
      />
      <CheckField id="protected" label={t.backup.protected} checked={isProtected} onChange={setProtected} />
      <MountGaps gaps={gaps} />
    </Dialog>
  );
}

interface BackupProps {
  row: BackupRow;
  created: string;
  onClose: () => void;
}

function DeleteDialog({ row, created, onClose }: BackupProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await deleteVolume(row.node, row.volid.split(":")[0] ?? "", row.volid));
      onClose();
    });
  return (
    <Dialog
      title={t.backup.deleteOf(created)}
      attempt={{ failure, working }}
      submit={t.backup.delete}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.backup.deleteText}</p>
    </Dialog>
  );
}
