/** Restores a backup as a guest that no longer exists, or with another id. Its own guest goes back to it. */

import { useEffect, useState } from "react";
import { Button } from "@patternfly/react-core";
import type { BackupRow } from "../api/backup";
import { createGuest, nextId } from "../api/guest";
import type { GuestType } from "../api/paths";
import { useResources } from "../api/live";
import { StorageField } from "../hardware/drives";
import { useGoBackText } from "../i18n/goBack";
import { useLanguage, WordsFor } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { GoBackDialog } from "../timeline/GoBackDialog";
import { labelOf, type Guest } from "../tree/model";

interface Props {
  row: Pick<BackupRow, "node" | "volid" | "vmid" | "ctime" | "earlier">;
  /** Whether to propose a free id. */
  asClone?: boolean;
  /** All guests of the cluster. */
  guests: readonly Guest[];
  onClose: () => void;
}

export function RestoreDialog(props: Props) {
  const type = /:backup\/(vzdump-lxc-|ct\/)/.test(props.row.volid) ? "lxc" : "qemu";
  const { row, guests, onClose } = props;
  const { clone } = useGoBackText();
  const [asClone, setAsClone] = useState(props.asClone ?? false);
  const [own] = useState(guests.find((guest) => guest.vmid === row.vmid && guest.type === type));
  if (own && !row.earlier && !asClone) {
    const more = (
      <Button variant="secondary" onClick={() => setAsClone(true)}>
        {clone}
      </Button>
    );
    return <GoBackDialog {...{ more, onClose }} vmid={own.vmid} guest={own} wishes={{ state: row.volid }} />;
  }
  return (
    <WordsFor type={type}>
      <Restore {...props} asClone={asClone} type={type} />
    </WordsFor>
  );
}

function Restore({ row, guests, type, asClone = false, onClose }: Props & { type: GuestType }) {
  const { t, language } = useLanguage();
  const { follow } = useTaskFocus();
  const original = guests.find((guest) => guest.vmid === row.vmid && guest.type === type);
  const holder = guests.find((guest) => guest.vmid === row.vmid);
  // A row that was listed while the id was free can't say that a new guest has taken it.
  const [wasFree] = useState(holder === undefined);
  const isOfAnother = holder !== undefined && (holder !== original || Boolean(row.earlier) || wasFree);
  const needsNewId = asClone || row.vmid === undefined || isOfAnother;
  const [typedId, setTypedId] = useState("");
  const [vmid, setVmid] = useState(needsNewId ? "" : String(row.vmid));
  const [storage, setStorage] = useState("");
  const [startChoice, setStart] = useState<boolean>();
  const { errors, attempt, ...state } = useAttempt("vmid", "storage", "start");
  const [chosenNode, setNode] = useState(row.node);
  const nodes = (useResources().data ?? [])
    .filter((resource) => resource.type === "node" && resource.status === "online")
    .map((resource) => resource.node ?? "");
  useEffect(() => {
    if (needsNewId) void nextId().then((id) => setVmid((typed) => typed || id));
  }, [needsNewId]);
  const existing = guests.find((guest) => String(guest.vmid) === vmid);
  const replaced = existing === original && isOfAnother ? existing : undefined;
  const node = replaced?.node ?? chosenNode;
  const isRunning = replaced?.state === "running" || replaced?.state === "paused";
  const start = startChoice ?? isRunning;
  const isTaken = existing !== undefined && replaced === undefined;
  // A deleted VM comes back as itself, with its MAC addresses.
  const returns = existing === undefined && vmid === String(row.vmid);
  const needsStorage = type === "lxc" && (original === undefined || isOfAnother);
  const isConfirmed = !replaced || typedId === vmid;
  const submit = () =>
    attempt(async () => {
      const identity = replaced ? { force: 1, shutdown: isRunning ? 1 : undefined } : {};
      const options = {
        vmid,
        ...(type === "lxc" ? { ostemplate: row.volid, restore: 1 } : { archive: row.volid }),
        "archive-node": node === row.node ? undefined : row.node,
        storage: storage || undefined,
        start: start ? 1 : undefined,
      };
      follow(await createGuest(node, { ...options, ...identity }, type));
      onClose();
    });
  return (
    <Dialog
      title={t.backup.restoreOf(dateAndTime(row.ctime ?? 0, language))}
      attempt={state}
      submit={isRunning ? t.backup.shutDownAndRestore : t.backup.restore}
      danger={replaced !== undefined}
      ready={vmid !== "" && !isTaken && isConfirmed && (!needsStorage || storage !== "")}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {isOfAnother && <p>{t.backup.ofAnother(labelOf(holder))}</p>}
      <Field
        id="vmid"
        label={t.backup.vmid}
        holds="whole"
        value={vmid}
        onChange={setVmid}
        hint={replaced ? t.backup.vmidHint : undefined}
        error={isTaken ? t.wizard.vmidFaults.taken : errors.vmid}
      />
      <p>
        {replaced
          ? t.backup.replaces(labelOf(replaced))
          : returns
            ? t.backup.returns(node)
            : original
              ? t.backup.beside
              : t.backup.copy}
      </p>
      {replaced && (
        <Field
          id="typed"
          label={t.guest.typeId(replaced.vmid)}
          holds="whole"
          value={typedId}
          onChange={setTypedId}
        />
      )}
      {!replaced && nodes.length > 1 && (
        <SelectField
          id="node"
          label={t.column.node}
          value={node}
          options={plain(nodes)}
          onChange={(name) => {
            setNode(name);
            setStorage("");
          }}
        />
      )}
      {node !== row.node && <p>{t.backup.away(row.node, node)}</p>}
      <StorageField
        node={node}
        content={type === "lxc" ? "rootdir" : "images"}
        value={storage}
        emptyLabel={needsStorage ? undefined : t.backup.sameStorage}
        onChange={setStorage}
        error={errors.storage}
      />
      <CheckField id="start" label={t.backup.start} checked={start} onChange={setStart} />
    </Dialog>
  );
}
