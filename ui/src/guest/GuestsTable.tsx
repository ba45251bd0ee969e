/** A table of guests, with their state and load. */

import { useText } from "../i18n/text";
import { duration } from "../i18n/units";
import { ByteUsage, CpuUsage } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { GuestIcon, StateText } from "../tree/icons";
import type { Guest } from "../tree/model";

/** A table of guests. If `showNode` is true, it has a column for each guest's node. */
export function GuestsTable({ guests, showNode = false }: { guests: Guest[]; showNode?: boolean }) {
  const t = useText();
  const memoryClass = showNode ? "kv-wide" : undefined;
  return (
    <div className="kv-scroll">
      <table className="kv-table">
        <thead>
          <tr>
            <th scope="col">{t.column.guest}</th>
            <th scope="col">{t.column.state}</th>
            {showNode && <th scope="col">{t.column.node}</th>}
            <th scope="col" className="kv-wide">
              {t.column.cpu}
            </th>
            <th scope="col" className={memoryClass}>
              {t.column.memory}
            </th>
            <th scope="col" className="kv-wide">
              {t.column.uptime}
            </th>
          </tr>
        </thead>
        <tbody>
          {guests.map((guest) => (
            <GuestRow key={guest.vmid} guest={guest} showNode={showNode} />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function GuestRow({ guest, showNode }: { guest: Guest; showNode: boolean }) {
  const t = useText();
  const { cpu, maxcpu, mem, maxmem, uptime } = guest.resource;
  const running = guest.state === "running";
  return (
    <tr>
      <th scope="row">
        <a href={hrefOf({ view: "guest", vmid: guest.vmid })}>
          <GuestIcon guest={guest} /> <span className="kv-vmid">{guest.vmid}</span> {guest.name}
        </a>
      </th>
      <td>
        <StateText state={guest.state} text={t.state[guest.state]} />
      </td>
      {showNode && (
        <td>
          <a href={hrefOf({ view: "node", node: guest.node })}>{guest.node}</a>
        </td>
      )}
      <td className="kv-wide">{running && <CpuUsage share={cpu} cpus={maxcpu} />}</td>
      <td className={showNode ? "kv-wide" : undefined}>
        {running && <ByteUsage name={t.fact.memory} used={mem} total={maxmem} />}
      </td>
      <td className="kv-wide">{running && uptime !== undefined && duration(uptime)}</td>
    </tr>
  );
}
