/** Shows how the deliveries to one target have ended on each node. */

import type { DeliveryRow } from "../api/notifications";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";

export function Deliveries({ rows }: { rows: readonly DeliveryRow[] }) {
  const { notifications: t } = useText();
  const { language } = useLanguage();
  const used = rows.filter((row) => row.node !== undefined);
  if (used.length === 0) return <span className="kv-quiet">{t.delivery.nothing}</span>;
  return used.map((row) => {
    const { "last-success": success, "last-error": error, "last-error-time": errorTime } = row;
    const facts = [
      row.state === "paused" && t.delivery.paused,
      row.queued > 0 && t.delivery.queued(row.queued),
      success !== undefined && t.delivery.success(dateAndTime(success, language)),
    ].filter(Boolean);
    return (
      <div key={row.node}>
        {row.node}: {facts.join(", ")}
        {error !== undefined && errorTime !== undefined && (
          <div className={row.state === "ok" ? "kv-quiet" : "kv-late"}>
            {t.delivery.error(dateAndTime(errorTime, language), error)}
          </div>
        )}
      </div>
    );
  });
}
