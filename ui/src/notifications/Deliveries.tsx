/** Shows how the deliveries to one target have ended on each node. */

import type { DeliveryRow } from "../api/notifications";
import { ErrorHelp } from "../errors/Failure";
import { useSentence } from "../errors/sentences";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";

export function Deliveries({ rows }: { rows: readonly DeliveryRow[] }) {
  const { notifications: t } = useText();
  const { language } = useLanguage();
  const used = rows.filter((row) => row.node !== undefined);
  if (used.length === 0) return <span className="kv-quiet">{t.delivery.nothing}</span>;
  return used.map((row) => {
    const { "last-success": success, "last-error-time": errorTime } = row;
    const facts = [
      row.state === "paused" && t.delivery.paused,
      row.queued > 0 && t.delivery.queued(row.queued),
      success !== undefined && t.delivery.success(dateAndTime(success, language)),
    ].filter(Boolean);
    return (
      <div key={row.node}>
        {row.node}: {facts.join(", ")}
        {errorTime !== undefined && <LastError row={row} time={dateAndTime(errorTime, language)} />}
      </div>
    );
  });
}

/** The page's sentence for the last error, with the server's own words as details. */
function LastError({ row, time }: { row: DeliveryRow; time: string }) {
  const { notifications: t } = useText();
  const code = row["last-error-code"];
  const message = useSentence(code === undefined ? undefined : { code, values: {} }) ?? t.delivery.failed;
  return (
    <div className={row.state === "ok" ? "kv-quiet" : "kv-late"}>
      {t.delivery.error(time, message)}
      <ErrorHelp error={{ message, details: row["last-error"] }} />
    </div>
  );
}
