/** Warns on the datacenter's summary about VMs with overdue backups. Renders nothing if there are none. */

import { Alert } from "@patternfly/react-core";
import { useLastBackups } from "../api/backup";
import { useLanguage } from "../i18n/text";
import { hrefOf } from "../shell/route";

const SHOWN = 5;

export function OverdueBackups() {
  const { t, language } = useLanguage();
  const late = (useLastBackups().data ?? []).filter(({ overdue }) => Boolean(overdue));
  if (late.length === 0) return null;
  const date = (seconds: number) => new Date(seconds * 1000).toLocaleString(language, { dateStyle: "medium", timeStyle: "short" });
  return (
    <Alert isInline variant="warning" title={t.overdue.title(late.length)}>
      <p>{t.overdue.text}</p>
      {late.slice(0, SHOWN).map(({ vmid, name = "", last }) => (
        <div key={vmid}>
          <a href={hrefOf({ view: "guest", vmid, tab: "backup" })}>{`${vmid} ${name}`}</a>: {last === undefined ? t.overdue.never : t.overdue.last(date(last))}
        </div>
      ))}
      {late.length > SHOWN && <div>{t.overdue.more(late.length - SHOWN)}</div>}
    </Alert>
  );
}
