/** Offers to start a guest whose node is offline from one of its copies on another node. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { useCopies, type CopyRow } from "../api/replication";
import { useRights } from "../api/rights";
import { useGoBackText } from "../i18n/goBack";
import { useProtectionText } from "../i18n/protection";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { SelectField } from "../shell/fields";
import { Act } from "../shell/parts";
import { GoBackDialog } from "../timeline/GoBackDialog";
import type { Cluster, Guest } from "../tree/model";
import { useTimeOf } from "./CopyDialogs";
import { isUsable, keyOf, lackingPrivilege } from "./copyModel";

interface StartProps {
  guest: Guest;
  /** The copies to choose from. */
  copies: readonly CopyRow[];
  first: CopyRow;
  onClose: () => void;
}

function StartDialog({ guest, copies, first, onClose }: StartProps) {
  const { origins } = useProtectionText().copies;
  const { replica } = useGoBackText();
  const timeOf = useTimeOf();
  const [chosen, setChosen] = useState<string>();
  const copy = copies.find((row) => keyOf(row) === chosen) ?? first;
  const options = copies.map((row) => ({
    value: keyOf(row),
    label: `${row.node}, ${timeOf(row)}, ${origins[row.origin ?? "job"]}`,
  }));
  const wishes = { state: copy.copy ?? "", place: copy.node, start: 1 } as const;
  return (
    <GoBackDialog {...{ guest, wishes, onClose }} vmid={guest.vmid}>
      {copies.length > 1 && (
        <SelectField id="copy" label={replica} value={keyOf(copy)} options={options} onChange={setChosen} />
      )}
    </GoBackDialog>
  );
}

/** The dialog alone, for the banner. It offers the newest copy first. */
export function RecoveryDialog({ guest, onClose }: { guest: Guest; onClose: () => void }) {
  const { recover: p } = useProtectionText();
  const { data, error } = useCopies(guest.vmid);
  const copies = data?.filter(isUsable) ?? [];
  const first = copies[0];
  if (first) return <StartDialog {...{ guest, copies, first, onClose }} />;
  return data === undefined && !error ? null : (
    <Alert isInline variant="warning" title={error?.message ?? p.noCopy} />
  );
}

export function Recovery({ guest, cluster }: { guest: Guest; cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { recover: p } = useProtectionText();
  const may = useRights();
  const { data, error } = useCopies(guest.vmid);
  const [isOpen, setOpen] = useState(false);
  if (error) return <Alert className="kv-outages" isInline variant="warning" title={error.message} />;
  if (!data) return null;
  const copies = data.filter(isUsable);
  const [newest] = copies;
  if (!newest) return <Alert className="kv-outages" isInline variant="info" title={p.noCopy} />;
  const lacking = lackingPrivilege("start", newest, (...any) => may(`/vms/${guest.vmid}`, ...any));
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
          name={newest.kind === "replica" ? t.outage.fromReplica(newest.node) : p.fromCopy(newest.node)}
          refused={cluster.quorate ? lacking && t.rights.lacks(lacking) : t.quorum.actionRefused}
          onClick={() => setOpen(true)}
        />
      </p>
      {isOpen && <StartDialog guest={guest} copies={copies} first={newest} onClose={() => setOpen(false)} />}
    </Alert>
  );
}
