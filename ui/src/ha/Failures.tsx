/** Lists the failures and failovers that the cluster's log still has. Renders nothing if there are none. */

import { useClusterLog } from "../api/ha";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { Panel } from "../shell/parts";
import { failuresIn } from "./model";

const MAX_LISTED = 8;

/** `vmid` limits the list to one guest. `enabled` is false where HA is not used, which saves the request. */
export function Failures({ vmid, enabled }: { vmid?: number; enabled: boolean }) {
  const { t, language } = useLanguage();
  const log = useClusterLog(enabled);
  const entries = failuresIn(log.data ?? [], t, vmid).slice(0, MAX_LISTED);
  if (entries.length === 0) return null;
  return (
    <Panel title={t.outage.history}>
      <dl className="kv-facts">
        {entries.map(({ id, time, msg }) => (
          <div key={id}>
            <dt>{moment(time, language, new Date(log.dataUpdatedAt))}</dt>
            <dd>{msg}</dd>
          </div>
        ))}
      </dl>
    </Panel>
  );
}
