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

/** `vmid` limits the list to one guest. */
export function Failures({ vmid }: { vmid?: number }) {
  const { t, language } = useLanguage();
  const { data = [], dataUpdatedAt } = useFailures(vmid, useRights()("/", "Sys.Audit"));
  const [showsOlder, setShowsOlder] = useState(false);
  const entries = showsOlder ? data : data.slice(0, FIRST_LISTED);
  if (entries.length === 0) return null;
  return (
    <Panel title={t.outage.history}>
      <dl className="kv-facts">
        {entries.map((entry, index) => (
          <div key={data.length - index}>
            <dt>{moment(entry.time, language, new Date(dataUpdatedAt))}</dt>
            <dd>{failureText(entry, t, vmid)}</dd>
          </div>
        ))}
      </dl>
      {entries.length < data.length && (
        <Button variant="link" isInline onClick={() => setShowsOlder(true)}>
          {t.outage.older}
        </Button>
      )}
    </Panel>
  );
}
