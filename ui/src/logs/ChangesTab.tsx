/** Activity → Changes: who changed which setting of a guest or of the cluster. */

import { useChanges, type Change } from "../api/logs";
import { ReadFailure } from "../errors/Failure";
import { useAdminText } from "../i18n/admin";
import { useLanguage } from "../i18n/text";
import { moment } from "../i18n/units";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { labelOf, type Cluster } from "../tree/model";

function itemText({ key, old, new: next }: Change["items"][number]): string {
  if (old === undefined) return `+ ${key} ${next ?? ""}`;
  return next === undefined ? `− ${key} ${old}` : `${key} ${old} → ${next}`;
}

export function ChangesTab({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { logs, changes } = useAdminText();
  const { data, error, isPending, dataUpdatedAt } = useChanges();
  const guests = new Map(cluster.guests.map((guest) => [guest.vmid, guest]));
  const rows = data?.map(({ version, time, user, vmid, file, event, items, omitted }) => {
    const guest = vmid === undefined ? undefined : guests.get(vmid);
    const lines = [...items.map(itemText), ...(omitted ? [changes.omitted(omitted)] : [])];
    return {
      key: `${version} ${time} ${vmid ?? file}`,
      time,
      user: user ?? changes.unknownUser,
      guest,
      object: guest ? labelOf(guest) : String(vmid ?? file),
      text: event ? changes[event] : lines.join("\n"),
    };
  });
  return (
    <Panel title={t.tab.changes}>
      {error && <ReadFailure error={error} />}
      {isPending && <Loading />}
      {rows?.length === 0 && <p className="kv-quiet">{changes.empty}</p>}
      {rows && rows.length > 0 && (
        <SortedTable
          rows={rows}
          hasActions={false}
          columns={[
            [logs.time, ({ time }) => time],
            [t.column.user, ({ user }) => user],
            [changes.object, ({ object }) => object],
            [changes.change, ({ text }) => text],
          ]}
        >
          {(shown) =>
            shown.map(({ key, time, user, guest, object, text }) => (
              <tr key={key}>
                <td className="kv-time">{moment(time, language, new Date(dataUpdatedAt))}</td>
                <td>{user}</td>
                <td>{guest ? <a href={hrefOf({ view: "guest", vmid: guest.vmid })}>{object}</a> : object}</td>
                <td className="kv-notes">{text}</td>
              </tr>
            ))
          }
        </SortedTable>
      )}
    </Panel>
  );
}
