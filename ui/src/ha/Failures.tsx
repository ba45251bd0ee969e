/** Lists the lost nodes and the failovers of the past. Renders nothing if there are none. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { useFailures } from "../api/ha";
import { useRights } from "../api/rights";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { Panel } from "../shell/parts";
import { failureText } from "./model";

const FIRST_LISTED = 8;

/** `vmid` limits the list to one guest. The whole cluster's list is folded. */
export function Failures({ vmid }: { vmid?: number }) {
  const { t, language } = useLanguage();
  const { data = [], dataUpdatedAt } = useFailures(vmid, useRights()("/", "Sys.Audit"));
  const [showsOlder, setShowsOlder] = useState(false);
  const entries = showsOlder ? data : data.slice(0, FIRST_LISTED);
  if (entries.length === 0) return null;
  const list = (
    <>
      <dl className="kv-facts">
        {entries.map((entry, index) => (
          <div key={data.length - index}>
            <dt>{moment(entry.time, language, new Date(dataUpdatedAt))}</dt>
            <dd className={entry.cause?.code === "recovery-policy-failed" ? "kv-bad" : undefined}>
              {failureText(entry, t, vmid)}
            </dd>
          </div>
        ))}
      </dl>
      {entries.length < data.length && (
        <Button variant="link" isInline onClick={() => setShowsOlder(true)}>
          {t.outage.older}
        </Button>
      )}
    </>
  );
  if (vmid !== undefined) return <Panel title={t.outage.history}>{list}</Panel>;
  return (
    <section className="kv-panel" aria-label={t.outage.history}>
      <details className="kv-known">
        <summary>{t.outage.history}</summary>
        {list}
      </details>
    </section>
  );
}
