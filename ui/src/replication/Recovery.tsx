/** Offers to start a guest whose node is offline from one of its copies on another node. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { useCopies } from "../api/replication";
import { useRights } from "../api/rights";
import { useProtectionText } from "../i18n/protection";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Act } from "../shell/parts";
import type { Cluster, Guest } from "../tree/model";
import { RecoverDialog } from "./CopyDialogs";
import { isUsable, lackingPrivilege } from "./copyModel";

/** The dialog alone, for the banner. It offers the newest copy first. */
export function RecoveryDialog({ guest, onClose }: { guest: Guest; onClose: () => void }) {
  const { recover: p } = useProtectionText();
  const { data, error } = useCopies(guest.vmid);
  const copies = data?.filter(isUsable) ?? [];
  const first = copies[0];
  if (data && first)
    return <RecoverDialog {...{ guest, copies, first, onClose }} vmid={guest.vmid} rows={data} />;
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
      {isOpen && (
        <RecoverDialog
          vmid={guest.vmid}
          guest={guest}
          rows={data}
          copies={copies}
          first={newest}
          onClose={() => setOpen(false)}
        />
      )}
    </Alert>
  );
}
