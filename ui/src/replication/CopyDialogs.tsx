/** The dialogs that start a VM from a copy, clone a copy and delete one. */

import { useEffect, useState } from "react";
import { Alert } from "@patternfly/react-core";
import { nextId } from "../api/guest";
import { cloneCopy, deleteCopy, recoverFrom, rollBackTo, type CopyRow } from "../api/replication";
import { useProtectionText } from "../i18n/protection";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Guest } from "../tree/model";
import { hasFailedDisk, hasItsDisks, keyOf, missingDisks, suspects, isInSync } from "./copyModel";

function useTimeOf(): (copy: CopyRow) => string {
  const { t, language } = useLanguage();
  return ({ time }) => (time ? dateAndTime(time, language) : t.unknown);
}

interface RecoverProps {
  vmid: number;
  /** Undefined for a VM that no longer exists. */
  guest: Guest | undefined;
  /** The whole list, with the primary and the nodes that don't answer. */
  rows: readonly CopyRow[];
  /** The copies to choose from. */
  copies: readonly CopyRow[];
  first: CopyRow;
  onClose: () => void;
}

export function RecoverDialog({ vmid, guest, rows, copies, first, onClose }: RecoverProps) {
  const { recover: p, copies: c } = useProtectionText();
  const timeOf = useTimeOf();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const [chosen, setChosen] = useState<string>();
  const [confirmed, setConfirmed] = useState("");
  const [stays, setStays] = useState(true);
  const copy = copies.find((row) => keyOf(row) === chosen) ?? first;
  const unseen = guest ? suspects(rows, guest.node) : [];
  const nodes = unseen.join(", ");
  const disks = missingDisks(copy);
  const home = guest && hasItsDisks(rows, guest.node) && !hasFailedDisk(rows) ? guest.node : undefined;
  const runs = home !== undefined && (guest?.resource.status === "running" || guest?.state === "paused");
  const job = home !== undefined && home !== copy.node && copy.origin === "job" ? copy.job : undefined;
  const rollsBack = stays && home !== undefined && job !== undefined;
  const submit = () =>
    attempt(async () => {
      follow(
        await (rollsBack ? rollBackTo(home, job, copy, runs) : recoverFrom(vmid, copy, nodes !== "", runs)),
      );
      onClose();
    });
  const name = guest ? labelOf(guest) : `VM ${vmid}`;
  const oldNode = rows.find((row) => row.primary)?.node ?? guest?.node;
  const loss = (node: string) => (isInSync(copy) ? p.losesNothing : p.loses(timeOf(copy), node));
  const effect = oldNode === undefined ? p.createsAgain(timeOf(copy)) : loss(oldNode);
  return (
    <Dialog
      title={rollsBack ? p.rollbackTitle(name) : p.title(name, copy.node)}
      attempt={state}
      submit={rollsBack ? p.rollback : p.submit(copy.node)}
      danger
      ready={nodes === "" || confirmed === nodes}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {copies.length > 1 && (
        <SelectField
          id="copy"
          label={p.copy}
          value={keyOf(copy)}
          options={copies.map((row) => ({
            value: keyOf(row),
            label: `${row.node}, ${timeOf(row)}, ${c.origins[row.origin ?? "job"]}`,
          }))}
          onChange={setChosen}
        />
      )}
      {rollsBack && <p>{p.rollbackText(timeOf(copy))}</p>}
      {!rollsBack && !copy.primary && (
        <p>
          {effect} {copy.lacks?.includes("snapshots") && p.losesSnapshots}
        </p>
      )}
      {runs && <p>{p.runs}</p>}
      {disks.length > 0 && <Alert isInline variant="warning" title={p.lacks(disks.join(", "))} />}
      {guest && copy.remark && copy.remark !== "extra" && !isInSync(copy) && (
        <Alert isInline variant="warning" title={p.notes[copy.remark] ?? copy.note} />
      )}
      {home !== undefined && job !== undefined && (
        <CheckField id="stays" label={p.stays(home)} checked={stays} onChange={setStays} />
      )}
      {nodes !== "" && (
        <CheckField
          id="source-is-off"
          label={p.isOff(nodes, unseen.length)}
          description={p.isOffText}
          checked={confirmed === nodes}
          onChange={(on) => setConfirmed(on ? nodes : "")}
        />
      )}
    </Dialog>
  );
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
