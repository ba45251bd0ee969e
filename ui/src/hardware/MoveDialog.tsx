/** Moves a disk to another storage, or to another guest. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { useDependents, type Subject } from "../api/dependents";
import { moveDisk } from "../api/guest";
import { useResources } from "../api/live";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { contentOf, isVm, labelOf, mustStopToMove, type Guest } from "../tree/model";
import { useDefaultFormat } from "./defaultFormat";
import { FORMATS, StorageField } from "./drives";

interface Props {
  guest: Guest;
  disk: string;
  /** Whether the disk goes to another guest. */
  toGuest: boolean;
  onClose: () => void;
}

export function MoveDialog({ toGuest, ...props }: Props) {
  return toGuest ? <MoveToGuest {...props} /> : <MoveToStorage {...props} />;
}

type DiskProps = Omit<Props, "toGuest">;

function MoveToStorage({ guest, disk, onClose }: DiskProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [storage, setStorage] = useState("");
  const [chosenFormat, setFormat] = useState<string>();
  const { snapshotFormatOn } = useDefaultFormat(guest.node);
  // A TPM's state is always raw.
  const format =
    chosenFormat ?? (isVm(guest) && !disk.startsWith("tpmstate") ? snapshotFormatOn(storage) : "");
  const [deleteSource, setDeleteSource] = useState(false);
  const mustStop = mustStopToMove(guest);
  const { errors, attempt, ...state } = useAttempt("storage", "format");
  const subject: Subject | undefined =
    storage === ""
      ? undefined
      : { type: "disk", id: `${guest.vmid}/${disk}`, storage, format: format || undefined };
  const consequences = useDependents(subject, !state.working).data ?? [];
  const mustKeep = consequences.some(({ code }) => code === "snapshot-stays");
  const submit = () =>
    attempt(async () => {
      const parameters = {
        storage,
        format: format === "" ? undefined : format,
        delete: deleteSource && !mustKeep ? 1 : undefined,
      };
      follow(await moveDisk(guest, disk, parameters));
      onClose();
    });
  return (
    <Dialog
      title={t.parts.moveOf(disk)}
      attempt={state}
      submit={t.parts.moveWord}
      affects={subject}
      ready={storage !== "" && !mustStop}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.parts.moveText}</p>
      {mustStop && <Alert isInline variant="warning" title={t.containers.stopToMove} />}
      <StorageField
        node={guest.node}
        content={contentOf(guest)}
        value={storage}
        onChange={setStorage}
        error={errors.storage}
      />
      <SelectField
        id="format"
        label={t.hardware.format}
        value={format}
        options={[
          { value: "", label: t.parts.automaticFormat },
          ...plain(FORMATS.filter((name) => isVm(guest) || name !== "vmdk")),
        ]}
        onChange={setFormat}
        error={errors.format}
      />
      {mustKeep ? (
        <p>{t.parts.staysText}</p>
      ) : (
        <CheckField
          id="delete"
          label={t.parts.goes}
          description={t.parts.goesText}
          checked={deleteSource}
          onChange={setDeleteSource}
        />
      )}
    </Dialog>
  );
}

function MoveToGuest({ guest, disk, onClose }: DiskProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const guests = (useResources().data ?? []).filter(
    (row) => row.type === "qemu" && row.node === guest.node && row.vmid !== guest.vmid,
  );
  const [target, setTarget] = useState("");
  const [key, setKey] = useState(disk);
  const { errors, attempt, ...state } = useAttempt("target-vmid", "target-disk");
  const submit = () =>
    attempt(async () => {
      follow(await moveDisk(guest, disk, { "target-vmid": target, "target-disk": key }));
      onClose();
    });
  return (
    <Dialog
      title={t.parts.giveOf(disk)}
      attempt={state}
      submit={t.parts.giveWord}
      ready={target !== "" && key !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.parts.giveText}</p>
      <SelectField
        id="target-vmid"
        label={t.parts.target}
        value={target}
        options={[
          { value: "", label: t.hardware.choose },
          ...guests.map(({ vmid, name }) => ({
            value: String(vmid),
            label: labelOf({ vmid: Number(vmid), name: name ?? "" }),
          })),
        ]}
        onChange={setTarget}
        error={errors["target-vmid"]}
      />
      <Field
        id="target-disk"
        label={t.parts.targetKey}
        value={key}
        onChange={setKey}
        hint={t.parts.targetKeyHint}
        error={errors["target-disk"]}
      />
    </Dialog>
  );
}
