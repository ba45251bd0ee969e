/** The buttons that act on the guests that are selected in a table. */

import { useState } from "react";
import { useRights } from "../api/rights";
import { useText } from "../i18n/text";
import { laterDialog } from "../shell/later";
import { Act } from "../shell/parts";
import type { Cluster, Guest } from "../tree/model";
import { BULK_ACTIONS, reachedBy, type BulkAction } from "./bulk";

export const BulkDialog = laterDialog(async () => (await import("./BulkDialog")).BulkDialog);
const ProtectGuests = laterDialog(async () => (await import("../protection/ProtectDialog")).ProtectGuests);

export function BulkButtons({ guests, cluster }: { guests: readonly Guest[]; cluster: Cluster }) {
  const t = useText();
  const may = useRights();
  // The dialog keeps the guests of the click, so that the user confirms exactly what is sent.
  const [dialog, setDialog] = useState<{ action: BulkAction; selected: readonly Guest[] }>();
  const close = () => setDialog(undefined);
  const refusal = (action: BulkAction) => {
    if (!cluster.quorate) return t.quorum.actionRefused;
    return reachedBy(action, guests, may).length > 0 ? undefined : t.bulk.reachesNone;
  };
  return (
    <>
      {guests.length > 0 && (
        <div className="kv-actions" role="group" aria-label={t.lists.selected(guests.length)}>
          <strong>{t.lists.selected(guests.length)}</strong>
          {BULK_ACTIONS.filter((action) => action !== "migrate" || cluster.nodes.length > 1).map((action) => (
            <Act
              key={action}
              name={t.bulk.names[action]}
              refused={refusal(action)}
              onClick={() => setDialog({ action, selected: guests })}
            />
          ))}
        </div>
      )}
      {dialog?.action === "protect" && <ProtectGuests guests={dialog.selected} onClose={close} />}
      {dialog && dialog.action !== "protect" && (
        <BulkDialog action={dialog.action} selected={dialog.selected} cluster={cluster} onClose={close} />
      )}
    </>
  );
}
