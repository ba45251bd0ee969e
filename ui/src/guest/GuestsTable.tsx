/** A table of guests, with their state and load. The user can select several, and act on all of them. */

import { useState } from "react";
import { useRights } from "../api/rights";
import { useVerdicts, type Verdict } from "../api/verdicts";
import { useText } from "../i18n/text";
import { duration } from "../i18n/units";
import { rankOf, Safeguards } from "../protection/Findings";
import { useGuestAddresses } from "../search/useGuestAddresses";
import { ByteUsage, CpuUsage } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { GuestIcon, StateText } from "../tree/icons";
import { labelOf, reportsMemory, shownState, type Cluster, type Guest } from "../tree/model";
import { BulkButtons } from "./BulkButtons";
import { Tags } from "./Tags";

interface Props {
  guests: Guest[];
  cluster: Cluster;
  /** Adds a column for each guest's node. */
  showNode?: boolean;
  /** Adds each guest's IP address and protection. */
  details?: {
    addressOf: (guest: Guest) => string | undefined;
    verdicts: ReadonlyMap<number, Verdict>;
    /** When the verdicts were made. */
    nowMs: number;
  };
}

/** Each address takes two requests, so a longer table shows none. */
const MAX_ASKED = 50;

/** The table of the section "VMs and containers". */
export function AllGuestsTable({ cluster }: { cluster: Cluster }) {
  const running = cluster.guests.filter(({ state }) => state === "running");
  const { addresses } = useGuestAddresses(running, useRights(), running.length <= MAX_ASKED);
  const addressOf = ({ vmid, state }: Guest) =>
    state === "running" ? addresses.get(vmid)?.find((address) => !isMac(address)) : undefined;
  const { data, error, dataUpdatedAt } = useVerdicts();
  const verdicts = new Map(error ? [] : data?.map((verdict) => [verdict.vmid, verdict]));
  const details = { addressOf, verdicts, nowMs: dataUpdatedAt };
  return (
    <GuestsTable
      guests={cluster.guests}
      cluster={cluster}
      showNode={cluster.nodes.length > 1}
      details={details}
    />
  );
}

const isMac = (address: string): boolean => /^\w\w(:\w\w){5}$/.test(address);

export function GuestsTable({ guests, cluster, showNode = false, details }: Props) {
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
  const protection = ({ vmid }: Guest) => {
    const verdict = details?.verdicts.get(vmid);
    return verdict && rankOf([verdict]);
  };
  const hasPools = guests.some(({ resource }) => resource.pool);
  return (
    <SortedTable
      rows={guests}
      look="kv-guests"
      hasActions={false}
      selection={selection}
      keywords={(guest) =>
        [t.guestTypes[guest.type], guest.resource.tags, details?.addressOf(guest)].join(" ")
      }
      columns={[
        [{ name: t.column.id, className: "kv-id" }, ({ vmid }) => String(vmid)],
        [t.column.name, ({ name }) => name],
        [details ? wide(t.column.state) : t.column.state, (guest) => t.state[shownState(guest)]],
        ...(showNode ? [[t.column.node, ({ node }: Guest) => node] as const] : []),
        ...(hasPools ? [[wide(t.pools.pool), ({ resource }: Guest) => resource.pool] as const] : []),
        ...(details ? [[t.guest.protection, protection] as const] : []),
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
              {details && <span className="kv-address">{details.addressOf(guest)}</span>}
            </th>
            <td className={details && "kv-wide"}>
              <StateText state={shownState(guest)} text={t.state[shownState(guest)]} />
            </td>
            {showNode && (
              <td>
                <a href={hrefOf({ view: "node", node: guest.node })}>{guest.node}</a>
              </td>
            )}
            {hasPools && <td className="kv-wide">{guest.resource.pool}</td>}
            {details && (
              <td>
                <Safeguards verdict={details.verdicts.get(guest.vmid)} nowMs={details.nowMs} />
              </td>
            )}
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
      <td className="kv-wide kv-load">{running && <CpuUsage share={cpu} cpus={maxcpu} />}</td>
      <td className="kv-wide kv-load">
        {running && <ByteUsage name={t.fact.memory} used={mem} total={maxmem} warns={reportsMemory(guest)} />}
      </td>
      <td className="kv-wide">{running && uptime !== undefined && duration(uptime)}</td>
    </>
  );
}
