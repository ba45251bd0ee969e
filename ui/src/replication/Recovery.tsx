/** Offers to start a guest whose node is offline from one of its copies on another node. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { recoverFrom, useCopies, type CopyRow } from "../api/replication";
import { useRights } from "../api/rights";
import { useProtectionText } from "../i18n/protection";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Cluster, type Guest } from "../tree/model";

const PRIVILEGES = ["VM.Replicate", "VM.Migrate", "VM.PowerMgmt"];
/** The note of a copy that the server refuses to start. */
const FOREIGN = "of an earlier VM with this id";

const keyOf = ({ node, copy }: CopyRow): string => `${node}/${copy}`;

export function Recovery({ guest, cluster }: { guest: Guest; cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { recover: p } = useProtectionText();
  const may = useRights();
  const { data, error } = useCopies(guest.vmid);
  const [isOpen, setOpen] = useState(false);
  if (error) return <Alert className="kv-outages" isInline variant="warning" title={error.message} />;
  if (!data) return null;
  const copies = data.filter(({ kind, note }) => kind !== "unknown" && note !== FOREIGN);
  const [newest] = copies;
  if (!newest) return <Alert className="kv-outages" isInline variant="info" title={p.noCopy} />;
  const path = `/vms/${guest.vmid}`;
  const lacking = may(path, "VM.Snapshot", "VM.Snapshot.Rollback")
    ? PRIVILEGES.find((privilege) => !may(path, privilege))
    : "VM.Snapshot.Rollback";
  const unseen = new Set([
    guest.node,
    ...data.filter(({ kind }) => kind === "unknown").map(({ node }) => node),
  ]);
  return (
    <Alert
      className="kv-outages"
      isInline
      variant="info"
      title={p.found(newest.node, newest.time ? dateAndTime(newest.time, language) : t.unknown)}
    >
      <p className="kv-spaced">
        <Act
          primary
          name={newest.kind === "replica" ? p.fromReplica(newest.node) : p.fromCopy(newest.node)}
          refused={cluster.quorate ? lacking && t.rights.lacks(lacking) : t.quorum.actionRefused}
          onClick={() => setOpen(true)}
        />
      </p>
      {isOpen && (
        <RecoverDialog
          guest={guest}
          copies={copies}
          first={newest}
          unseen={[...unseen]}
          onClose={() => setOpen(false)}
        />
      )}
    </Alert>
  );
}

interface DialogProps {
  guest: Guest;
  copies: readonly CopyRow[];
  first: CopyRow;
  /** The nodes on which the guest might still run. The confirmation counts for all of them. */
  unseen: readonly string[];
  onClose: () => void;
}

function RecoverDialog({ guest, copies, first, unseen, onClose }: DialogProps) {
  const t = useText();
  const { language } = useLanguage();
  const { recover: p } = useProtectionText();
  const { follow } = useTaskFocus();
  const { attempt, ...state } = useAttempt();
  const [chosen, setChosen] = useState<string>();
  const [confirmed, setConfirmed] = useState("");
  const copy = copies.find((row) => keyOf(row) === chosen) ?? first;
  const nodes = unseen.join(", ");
  const timeOf = ({ time }: CopyRow) => (time ? dateAndTime(time, language) : t.unknown);
  const disks = copy.lacks?.split(" ").filter((key) => key !== "" && key !== "snapshots") ?? [];
  const submit = () =>
    attempt(async () => {
      follow(await recoverFrom(copy.node, guest.vmid, copy.copy ?? ""));
      onClose();
    });
  return (
    <Dialog
      title={p.title(labelOf(guest), copy.node)}
      attempt={state}
      submit={p.submit(copy.node)}
      danger
      ready={confirmed === nodes}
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
            label: `${p.kinds[row.kind] ?? row.kind}, ${row.node}, ${timeOf(row)}`,
          }))}
          onChange={setChosen}
        />
      )}
      <p>
        {p.loses(timeOf(copy), guest.node)} {copy.lacks?.includes("snapshots") && p.losesSnapshots}
      </p>
      {disks.length > 0 && <Alert isInline variant="warning" title={p.lacks(disks.join(", "))} />}
      {copy.note && <Alert isInline variant="warning" title={p.notes[copy.note] ?? copy.note} />}
      <CheckField
        id="source-is-off"
        label={p.isOff(nodes, unseen.length)}
        description={p.isOffText}
        checked={confirmed === nodes}
        onChange={(on) => setConfirmed(on ? nodes : "")}
      />
    </Dialog>
  );
}
