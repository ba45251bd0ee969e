/** The dialogs that clone a copy and delete one. */

import { useEffect, useState } from "react";
import { Alert } from "@patternfly/react-core";
import { nextId } from "../api/guest";
import { cloneCopy, deleteCopy, type CopyRow } from "../api/replication";
import { useProtectionText } from "../i18n/protection";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";

export function useTimeOf(): (copy: CopyRow) => string {
  const { t, language } = useLanguage();
  return ({ time }) => (time ? dateAndTime(time, language) : t.unknown);
}

interface Props {
  vmid: number;
  copy: CopyRow;
  onClose: () => void;
}

export function CloneDialog({ vmid, copy, onClose }: Props) {
  const t = useText();
  const { copies: p } = useProtectionText();
  const timeOf = useTimeOf();
  const { follow } = useTaskFocus();
  const [newid, setNewid] = useState("");
  useEffect(() => {
    void nextId().then((id) => setNewid((typed) => typed || id));
  }, []);
  const [start, setStart] = useState(true);
  const { errors, attempt, ...state } = useAttempt("newid");
  const submit = () =>
    attempt(async () => {
      follow(await cloneCopy(vmid, copy, newid, start));
      onClose();
    });
  return (
    <Dialog
      title={p.cloneTitle(copy.node)}
      attempt={state}
      submit={p.words.clone}
      ready={newid !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{p.cloneText(timeOf(copy))}</p>
      <Field id="newid" label={t.backup.vmid} value={newid} onChange={setNewid} error={errors.newid} />
      <CheckField id="start" label={p.startClone} checked={start} onChange={setStart} />
    </Dialog>
  );
}

export function DeleteDialog({ vmid, copy, onClose }: Props) {
  const { copies: p } = useProtectionText();
  const timeOf = useTimeOf();
  const { follow } = useTaskFocus();
  const [force, setForce] = useState(false);
  const { attempt, ...state } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await deleteCopy(vmid, copy, force));
      onClose();
    });
  const isUnique = copy.kind === "last-state" || copy.kind === "disks";
  return (
    <Dialog
      title={p.deleteTitle(copy.node)}
      attempt={state}
      submit={p.words.delete}
      danger
      ready={force || !copy.last}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>
        {p.deleteText(timeOf(copy))} {isUnique && p.unreplicated}
      </p>
      {Boolean(copy.last) && (
        <>
          <Alert isInline variant="danger" title={p.last} />
          <CheckField id="force" label={p.force} checked={force} onChange={setForce} />
        </>
      )}
    </Dialog>
  );
}
