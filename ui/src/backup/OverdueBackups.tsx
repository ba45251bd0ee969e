/** Warns on the datacenter's summary about VMs with overdue backups. Renders nothing if there are none. */

import { Alert } from "@patternfly/react-core";
import { useLastBackups } from "../api/backup";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { hrefOf } from "../shell/route";

const MAX_LISTED = 5;

export function OverdueBackups() {
  const { t, language } = useLanguage();
  const guests = (useLastBackups().data ?? []).filter(({ overdue }) => Boolean(overdue));
  if (guests.length === 0) return null;
  return (
    <Alert isInline variant="warning" title={t.overdue.title(guests.length)}>
      <p>{t.overdue.text}</p>
      {guests.slice(0, MAX_LISTED).map(({ vmid, name = "", last }) => (
        <div key={vmid}>
          <a href={hrefOf({ view: "guest", vmid, tab: "backup" })}>{`${vmid} ${name}`}</a>:{" "}
          {last === undefined ? t.overdue.never : t.overdue.last(dateAndTime(last, language))}
        </div>
      ))}
      {guests.length > MAX_LISTED && <div>{t.overdue.more(guests.length - MAX_LISTED)}</div>}
    </Alert>
  );
}
