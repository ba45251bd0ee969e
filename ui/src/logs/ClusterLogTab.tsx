/** Activity → Cluster log: what users and HA did on all nodes. */

import { useClusterLogRows } from "../api/logs";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useAdminText } from "../i18n/admin";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { readable } from "./model";

export function ClusterLogTab() {
  const { t, language } = useLanguage();
  const a = useAdminText();
  const { logs } = a;
  const seesAll = useRights()("/", "Sys.Syslog");
  const { data, error, isPending, dataUpdatedAt } = useClusterLogRows();
  const rows = data?.map((row) => ({ ...row, msg: readable(row, t, a) }));
  return (
    <Panel title={t.tab.log}>
      {error && <ReadFailure error={error} />}
      {!seesAll && <p className="kv-quiet">{logs.onlyOwn}</p>}
      {isPending && <Loading />}
      {rows?.length === 0 && <p className="kv-quiet">{logs.empty}</p>}
      {rows && rows.length > 0 && (
        <SortedTable
          rows={rows}
          hasActions={false}
          columns={[
            [logs.time, ({ time }) => time],
            [wide(t.column.node), ({ node }) => node],
            [wide(t.column.user), ({ user }) => user],
            [logs.message, ({ msg }) => msg],
          ]}
        >
          {(shown) =>
            shown.map(({ id, time, node, user, msg, pri }) => (
              <tr key={id}>
                <td className="kv-time">{moment(time, language, new Date(dataUpdatedAt))}</td>
                <td className="kv-wide">{node}</td>
                <td className="kv-wide">{user}</td>
                <td
                  className="kv-notes"
                  data-severity={pri <= 3 ? "error" : pri === 4 ? "warning" : undefined}
                >
                  {msg}
                </td>
              </tr>
            ))
          }
        </SortedTable>
      )}
    </Panel>
  );
}
