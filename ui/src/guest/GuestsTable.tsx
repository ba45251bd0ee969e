/** A table of guests, with their state and load. The user can select several, and act on all of them. */

import { useState } from "react";
import { useText } from "../i18n/text";
import { duration } from "../i18n/units";
import { ByteUsage, CpuUsage } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { GuestIcon, StateText } from "../tree/icons";
import { labelOf, type Cluster, type Guest } from "../tree/model";
import { BulkButtons } from "./BulkButtons";
import { Tags } from "./Tags";

interface Props {
  guests: Guest[];
  cluster: Cluster;
  /** Adds a column for each guest's node. */
  showNode?: boolean;
}

export function GuestsTable({ guests, cluster, showNode = false }: Props) {
  const t = useText();
  const [ticked, setTicked] = useState<ReadonlySet<number>>(new Set());
  const tick = (changed: readonly Guest[], on: boolean) => {
    const next = new Set(ticked);
    for (const { vmid } of changed) next[on ? "add" : "delete"](vmid);
    setTicked(next);
  };
  // An action never reaches a guest that the filter hides.
  const selection = (matching: readonly Guest[]) => {
    const selected = matching.filter(({ vmid }) => ticked.has(vmid));
    const isAll = selected.length > 0 && selected.length === matching.length;
    const content = <Tick label={t.lists.selectAll} checked={isAll} onChange={(on) => tick(matching, on)} />;
    return {
      header: { name: t.lists.selectAll, className: "kv-tick", content },
      buttons: <BulkButtons guests={selected} cluster={cluster} />,
    };
  };
  const figure = (key: "cpu" | "mem" | "uptime") => (guest: Guest) =>
    guest.state === "running" ? guest.resource[key] : undefined;
  const hasPools = guests.some(({ resource }) => resource.pool);
  return (
    <SortedTable
      rows={guests}
      look="kv-guests"
      hasActions={false}
      selection={selection}
      keywords={({ resource }) => resource.tags ?? ""}
      columns={[
        [{ name: t.column.id, className: "kv-id" }, ({ vmid }) => String(vmid)],
        [t.column.name, ({ name }) => name],
        [t.column.state, ({ state }) => t.state[state]],
        ...(showNode ? [[t.column.node, ({ node }: Guest) => node] as const] : []),
        ...(hasPools ? [[wide(t.pools.pool), ({ resource }: Guest) => resource.pool] as const] : []),
        [wide(t.column.cpu), figure("cpu")],
        [wide(t.column.memory), figure("mem")],
        [wide(t.column.uptime), figure("uptime")],
      ]}
    >
      {(shown) =>
        shown.map((guest) => (
          <tr key={guest.vmid}>
            <td className="kv-tick">
              <Tick
                label={t.lists.select(labelOf(guest))}
                checked={ticked.has(guest.vmid)}
                onChange={(on) => tick([guest], on)}
              />
            </td>
            <td className="kv-id kv-vmid">{guest.vmid}</td>
            <th scope="row">
              <a href={hrefOf({ view: "guest", vmid: guest.vmid })}>
                <GuestIcon guest={guest} /> {guest.name}
              </a>{" "}
              <Tags guest={guest} />
            </th>
            <td>
              <StateText state={guest.state} text={t.state[guest.state]} />
            </td>
            {showNode && (
              <td>
                <a href={hrefOf({ view: "node", node: guest.node })}>{guest.node}</a>
              </td>
            )}
            {hasPools && <td className="kv-wide">{guest.resource.pool}</td>}
            <Load guest={guest} />
          </tr>
        ))
      }
    </SortedTable>
  );
}

function Tick({
  label,
  checked,
  onChange,
}: {
  label: string;
  checked: boolean;
  onChange: (on: boolean) => void;
}) {
  return (
    <input
      type="checkbox"
      aria-label={label}
      checked={checked}
      onChange={({ target }) => onChange(target.checked)}
    />
  );
}

function Load({ guest }: { guest: Guest }) {
  const t = useText();
  const { cpu, maxcpu, mem, maxmem, uptime } = guest.resource;
  const running = guest.state === "running";
  return (
    <>
      <td className="kv-wide">{running && <CpuUsage share={cpu} cpus={maxcpu} />}</td>
      <td className="kv-wide">{running && <ByteUsage name={t.fact.memory} used={mem} total={maxmem} />}</td>
      <td className="kv-wide">{running && uptime !== undefined && duration(uptime)}</td>
    </>
  );
}
