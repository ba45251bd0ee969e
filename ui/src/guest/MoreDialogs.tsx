/** The dialogs that clone a guest, convert it to a template, or delete it. */

import { useEffect, useState } from "react";
import { cloneGuest, destroyGuest, makeTemplate, nextId, useSnapshots } from "../api/guest";
import { useResources } from "../api/live";
import { useCopies } from "../api/replication";
import { useDefaultFormat } from "../hardware/defaultFormat";
import { StorageField } from "../hardware/drives";
import { useText } from "../i18n/text";
import { keptAfterDeletion } from "../replication/copyModel";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { goTo } from "../shell/route";
import { CURRENT } from "../snapshots/model";
import { useTaskFocus } from "../tasks/focus";
import { contentOf, isVm, labelOf, type Guest } from "../tree/model";

interface Props {
  guest: Guest;
  onClose: () => void;
}

export function RemoveDialog({ guest, onClose }: Props) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [typedId, setTypedId] = useState("");
  const keepers = keptAfterDeletion(useCopies(guest.vmid).data ?? []);
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await destroyGuest(guest));
      onClose();
      goTo({ view: "node", node: guest.node });
    });
  return (
    <Dialog
      title={t.guest.removeOf(labelOf(guest))}
      affects={{ type: "guest", id: String(guest.vmid), purge: 1 }}
      attempt={{ failure, working }}
      submit={t.guest.removeWord}
      danger
      ready={typedId === String(guest.vmid)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.guest.removeText}</p>
      <p>{t.guest.removeJobs}</p>
      {keepers.length > 0 && <p>{t.guest.removeKeeps(keepers.join(", "))}</p>}
      <Field
        id="typed"
        label={t.guest.typeId(guest.vmid)}
        holds="whole"
        value={typedId}
        onChange={setTypedId}
      />
    </Dialog>
  );
}

export function TemplateDialog({ guest, onClose }: Props) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      const upid = await makeTemplate(guest);
      if (upid !== undefined) follow(upid);
      onClose();
    });
  return (
    <Dialog
      title={t.guest.templateOf(labelOf(guest))}
      attempt={{ failure, working }}
      submit={t.guest.templateWord}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.guest.templateText}</p>
    </Dialog>
  );
}

/** `from` is the snapshot to propose. */
export function CloneDialog({ guest, from = "", onClose }: Props & { from?: string }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const isTemplate = guest.state === "template";
  const snapshots = (useSnapshots(guest).data ?? []).filter(({ name }) => name !== CURRENT);
  const [newid, setNewid] = useState("");
  const [name, setName] = useState("");
  const [fullChoice, setFullChoice] = useState<boolean>();
  // The default is derived on each render, because the list of guests may be updated after the dialog opens.
  const full = fullChoice ?? !isTemplate;
  const [snapshot, setSnapshot] = useState(from);
  const [storage, setStorage] = useState("");
  const [target, setTarget] = useState(guest.node);
  const nodes = (useResources().data ?? [])
    .filter((row) => row.type === "node" && row.status === "online")
    .map((row) => row.node ?? "");
  const { formatOn } = useDefaultFormat(guest.node);
  const nameKey = isVm(guest) ? "name" : "hostname";
  const { errors, attempt, ...state } = useAttempt("target", "newid", nameKey, "storage", "snapname", "full");
  useEffect(() => {
    void nextId().then((id) => setNewid((current) => (current === "" ? id : current)));
  }, []);
  const submit = () =>
    attempt(async () => {
      follow(
        await cloneGuest(guest, {
          newid,
          [nameKey]: name === "" ? undefined : name,
          full: fullChoice === undefined ? undefined : Number(full),
          snapname: snapshot === "" ? undefined : snapshot,
          storage: full && storage !== "" ? storage : undefined,
          format: (full && isVm(guest) && formatOn(storage)) || undefined,
          target: target === guest.node ? undefined : target,
        }),
      );
      onClose();
    });
  return (
    <Dialog
      title={t.guest.cloneOf(labelOf(guest))}
      attempt={state}
      submit={t.guest.cloneWord}
      ready={/^\d+$/.test(newid)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="newid"
        label={t.backup.vmid}
        holds="whole"
        value={newid}
        onChange={setNewid}
        error={errors.newid}
      />
      <Field
        id="clonename"
        label={t.options.names[nameKey]}
        value={name}
        onChange={setName}
        error={errors[nameKey]}
      />
      {nodes.length > 1 && (
        <SelectField
          id="target"
          label={t.parts.cloneTarget}
          value={target}
          options={plain([...nodes].sort())}
          onChange={setTarget}
          hint={target === guest.node ? undefined : t.parts.cloneTargetText}
          error={errors.target}
        />
      )}
      {isTemplate && (
        <CheckField
          id="full"
          label={t.guest.full}
          description={t.guest.fullText}
          checked={full}
          onChange={setFullChoice}
        />
      )}
      {snapshots.length > 0 && (
        <SelectField
          id="snapname"
          label={t.guest.ofSnapshot}
          value={snapshot}
          options={[{ value: "", label: t.snapshots.now }, ...plain(snapshots.map((row) => row.name))]}
          onChange={setSnapshot}
          error={errors.snapname}
        />
      )}
      {full && (
        <StorageField
          node={guest.node}
          content={contentOf(guest)}
          value={storage}
          emptyLabel={t.guest.sameStorage}
          onChange={setStorage}
          error={errors.storage}
        />
      )}
    </Dialog>
  );
}
