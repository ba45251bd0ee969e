/** A guest's snapshots as a tree, with the actions for each. */

import { useState } from "react";
import { Alert, Button, FormGroup, TextArea } from "@patternfly/react-core";
import {
  deleteSnapshot,
  describeSnapshot,
  moveDisk,
  rollBack,
  takeSnapshot,
  useSnapshots,
  type SnapshotRow,
} from "../api/guest";
import { useGuestConfig } from "../api/live";
import { MountGaps, useMountGaps } from "../guest/MountGaps";
import { bindMounts } from "../guest/mounts";
import type { Refusal } from "../guest/refusal";
import { useDefaultFormat } from "../hardware/defaultFormat";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import { isVm, labelOf, mustStopToMove, type Guest } from "../tree/model";
import { isValidName, CURRENT, treeOf } from "./model";

type DialogState = { action: "take" } | { action: "rollback" | "delete" | "describe"; row: SnapshotRow };

export default function SnapshotsTab({ guest, refusal }: { guest: Guest; refusal: Refusal }) {
  const { t, language } = useLanguage();
  const snapshots = useSnapshots(guest);
  const [dialog, setDialog] = useState<DialogState>();
  if (snapshots.data === undefined) return <Loading error={snapshots.error} />;
  if (snapshots.data === null) return <p className="kv-quiet">{t.snapshots.absent}</p>;
  const branches = treeOf(snapshots.data);
  const close = () => setDialog(undefined);
  const cannotSnapshot = refusal("VM.Snapshot") !== undefined;
  const cannotRollBack = refusal("VM.Snapshot", "VM.Snapshot.Rollback") !== undefined;
  return (
    <Panel
      title={t.tab.snapshots}
      aside={
        guest.state !== "template" && (
          <Button
            size="sm"
            variant="secondary"
            isDisabled={cannotSnapshot}
            onClick={() => setDialog({ action: "take" })}
          >
            {t.snapshots.take}
          </Button>
        )
      }
    >
      {branches.length <= 1 && <p className="kv-quiet">{t.snapshots.nothing}</p>}
      {branches.length > 1 && (
        <Table
          look="kv-snapshots"
          columns={[
            t.column.name,
            t.snapshots.taken,
            ...(isVm(guest) ? [wide(t.snapshots.memory)] : []),
            wide(t.snapshots.description),
          ]}
        >
          {branches.map(({ row, depth }) => (
            <tr key={row.name} data-now={row.name === CURRENT}>
              <th scope="row" style={{ paddingInlineStart: depth * 18 }}>
                {row.name === CURRENT ? t.snapshots.now : row.name}
              </th>
              <td>{row.snaptime !== undefined && dateAndTime(row.snaptime, language)}</td>
              {isVm(guest) && <td className="kv-wide">{row.vmstate ? t.options.yes : ""}</td>}
              <td className="kv-wide kv-notes">{row.name === CURRENT ? "" : row.description}</td>
              <td className="kv-acts">
                <span>
                  {row.name !== CURRENT &&
                    (["rollback", "describe", "delete"] as const).map((action) => (
                      <Button
                        key={action}
                        variant="link"
                        isInline
                        isDisabled={action === "rollback" ? cannotRollBack : cannotSnapshot}
                        aria-label={t.snapshots.does[action](row.name)}
                        onClick={() => setDialog({ action, row })}
                      >
                        {t.snapshots.words[action]}
                      </Button>
                    ))}
                </span>
              </td>
            </tr>
          ))}
        </Table>
      )}
      {dialog?.action === "take" && <TakeDialog guest={guest} onClose={close} />}
      {dialog?.action === "describe" && <DescribeDialog guest={guest} row={dialog.row} onClose={close} />}
      {dialog?.action === "rollback" && <RollbackDialog guest={guest} row={dialog.row} onClose={close} />}
      {dialog?.action === "delete" && <DeleteDialog guest={guest} row={dialog.row} onClose={close} />}
    </Panel>
  );
}

function TakeDialog({ guest, onClose }: { guest: Guest; onClose: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const hasMemory = isVm(guest) && guest.state !== "stopped";
  const gaps = bindMounts(useMountGaps(guest));
  const [name, setName] = useState("");
  const [text, setText] = useState("");
  const [withMemory, setWithMemory] = useState(hasMemory);
  const { errors, attempt, ...state } = useAttempt("snapname", "description", "vmstate");
  const submit = () =>
    attempt(async () => {
      follow(
        await takeSnapshot(guest, {
          snapname: name,
          description: text === "" ? undefined : text,
          vmstate: withMemory && hasMemory ? 1 : undefined,
        }),
      );
      onClose();
    });
  const nameError = name !== "" && !isValidName(name) ? t.snapshots.nameHint : undefined;
  return (
    <Dialog
      title={t.snapshots.takeOf(labelOf(guest))}
      attempt={state}
      submit={t.snapshots.take}
      ready={isValidName(name)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="snapname"
        label={t.column.name}
        value={name}
        onChange={setName}
        hint={t.snapshots.nameHint}
        error={errors.snapname ?? nameError}
      />
      {hasMemory && (
        <CheckField
          id="vmstate"
          label={t.snapshots.withMemory}
          description={t.snapshots.withMemoryText}
          checked={withMemory}
          onChange={setWithMemory}
        />
      )}
      <DescriptionField text={text} onChange={setText} />
      <MountGaps gaps={gaps} />
      <ConvertOffer guest={guest} onDone={onClose} />
    </Dialog>
  );
}

/** Offers to convert raw and vmdk disks to qcow2. The server would refuse a snapshot of them. */
function ConvertOffer({ guest, onDone }: { guest: Guest; onDone: () => void }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const config = useGuestConfig(guest).data ?? {};
  const { formatOn } = useDefaultFormat(guest.node);
  const disks = Object.entries(config).flatMap(([key, value]) => {
    const [, storage = "", file = ""] = /^([^:,]+):([^,]+)/.exec(String(value)) ?? [];
    const needsConversion = /^(scsi|virtio|sata|ide|mp)\d+$|^rootfs$/.test(key) && /\.(raw|vmdk)$/.test(file);
    return needsConversion && formatOn(storage) === "qcow2" ? [{ key, storage }] : [];
  });
  if (disks.length === 0) return null;
  const convert = (disk: string, storage: string) =>
    attempt(async () => {
      follow(await moveDisk(guest, disk, { storage, format: "qcow2", delete: 1 }));
      onDone();
    });
  return (
    <Alert
      isInline
      variant="warning"
      title={t.snapshots.formats(disks.map(({ key }) => key).join(", "))}
      actionLinks={disks.map(({ key, storage }) => (
        <Button
          key={key}
          size="sm"
          variant="secondary"
          isDisabled={working || mustStopToMove(guest)}
          onClick={() => void convert(key, storage)}
        >
          {t.snapshots.convert(key)}
        </Button>
      ))}
    >
      {failure?.message}
    </Alert>
  );
}

function DescriptionField({ text, onChange }: { text: string; onChange: (text: string) => void }) {
  const t = useText();
  return (
    <FormGroup label={t.snapshots.description} fieldId="description">
      <TextArea
        id="description"
        value={text}
        rows={3}
        resizeOrientation="vertical"
        onChange={(_, next) => onChange(next)}
      />
    </FormGroup>
  );
}

interface SnapshotProps {
  guest: Guest;
  row: SnapshotRow;
  onClose: () => void;
}

function DescribeDialog({ guest, row, onClose }: SnapshotProps) {
  const t = useText();
  const [text, setText] = useState(row.description ?? "");
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await describeSnapshot(guest, row.name, text);
      onClose();
    });
  return (
    <Dialog
      title={t.snapshots.does.describe(row.name)}
      attempt={{ failure, working }}
      submit={t.hardware.save}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <DescriptionField text={text} onChange={setText} />
    </Dialog>
  );
}

function RollbackDialog({ guest, row, onClose }: SnapshotProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [start, setStart] = useState(false);
  const gaps = bindMounts(useMountGaps(guest));
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await rollBack(guest, row.name, start));
      onClose();
    });
  return (
    <Dialog
      title={t.snapshots.does.rollback(row.name)}
      attempt={{ failure, working }}
      submit={t.snapshots.words.rollback}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.snapshots.rollbackText}</p>
      <MountGaps gaps={gaps} />
      {!row.vmstate && (
        <CheckField id="start" label={t.snapshots.start} checked={start} onChange={setStart} />
      )}
    </Dialog>
  );
}

function DeleteDialog({ guest, row, onClose }: SnapshotProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await deleteSnapshot(guest, row.name));
      onClose();
    });
  return (
    <Dialog
      title={t.snapshots.does.delete(row.name)}
      attempt={{ failure, working }}
      submit={t.snapshots.words.delete}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.snapshots.deleteText}</p>
    </Dialog>
  );
}
