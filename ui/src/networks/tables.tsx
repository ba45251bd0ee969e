/** The tables of a network's guests and of port forwards. */

import { useMemo, useState } from "react";
import { spanOf, type Forward, type Network } from "../api/networks";
import { useNetworksText } from "../i18n/networks";
import { useText } from "../i18n/text";
import { Act } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { GuestIcon } from "../tree/icons";
import { labelOf, type Cluster, type Guest } from "../tree/model";
import { Blocked } from "./Blocked";
import { dnsNameOf, portOf } from "./model";

/** A longer list of guests is folded at first, so that the next network stays in sight. */
const UNFOLDED_GUESTS = 10;

export type GuestsById = ReadonlyMap<number, Guest>;

export const useGuestsById = ({ guests }: Cluster): GuestsById =>
  useMemo(() => new Map(guests.map((guest) => [guest.vmid, guest])), [guests]);

export const labelIn = (guests: GuestsById, vmid: number): string =>
  labelOf(guests.get(vmid) ?? { vmid, name: `VM ${vmid}` });

/** Shows only the id of a guest that is gone, or that the user may not see. */
function GuestLink({
  vmid,
  guests,
  hasIcon = false,
}: {
  vmid: number;
  guests: GuestsById;
  hasIcon?: boolean;
}) {
  const guest = guests.get(vmid);
  if (!guest) return vmid;
  return (
    <a href={hrefOf({ view: "guest", vmid })}>
      {hasIcon && <GuestIcon guest={guest} />}
      {labelOf(guest)}
    </a>
  );
}

/** Shows the server's sentence about a fault, if there is one. */
export function Fault({ text }: { text: string | undefined }) {
  return text && <div className="kv-bad kv-trouble kv-fault">{text.replace(/\.?$/, ".")}</div>;
}

export function GuestList({ network, guests }: { network: Network; guests: GuestsById }) {
  const t = useText();
  const n = useNetworksText();
  const count = new Set(network.guests.map(({ vmid }) => vmid)).size;
  const [isOpen, setOpen] = useState(count <= UNFOLDED_GUESTS);
  if (count === 0) return <p className="kv-quiet kv-spaced">{n.noGuests(network.name)}</p>;
  return (
    <details
      className="kv-network-part"
      open={isOpen}
      onToggle={(event) => setOpen(event.currentTarget.open)}
    >
      <summary>{n.guestCount(count)}</summary>
      {isOpen && (
        <SortedTable
          rows={network.guests}
          look="kv-list"
          hasActions={false}
          keywords={({ mac = "" }) => mac}
          columns={[
            [n.guest, ({ vmid }) => labelIn(guests, vmid)],
            [n.guestAddress, ({ address }) => address],
            [n.dnsName, (row) => dnsNameOf(network, row)],
            [wide(t.node), ({ node }) => node],
          ]}
        >
          {(shown) =>
            shown.map((row) => (
              <tr key={`${row.vmid} ${row.address ?? ""}`}>
                <th scope="row">
                  <GuestLink vmid={row.vmid} guests={guests} hasIcon />
                </th>
                <td className="kv-mono">{row.address}</td>
                <td className="kv-mono">{dnsNameOf(network, row)}</td>
                <td className="kv-wide">{row.node}</td>
              </tr>
            ))
          }
        </SortedTable>
      )}
    </details>
  );
}

interface ForwardsProps {
  forwards: readonly Forward[];
  guests: GuestsById;
  refused: string | undefined;
  onRemove: (forward: Forward) => void;
}

export function ForwardTable({ forwards, guests, refused, onRemove }: ForwardsProps) {
  const t = useText();
  const n = useNetworksText();
  const reachOf = (forward: Forward) =>
    forward.reach && !forward.trouble ? `${forward.reach}:${spanOf(forward)}` : undefined;
  return (
    <SortedTable
      rows={forwards}
      look="kv-list"
      columns={[
        [n.port, portOf],
        [n.reach, reachOf],
        [n.target, ({ vmid }) => labelIn(guests, vmid)],
      ]}
    >
      {(shown) =>
        shown.map((forward) => (
          <tr key={portOf(forward)}>
            <th scope="row">{portOf(forward)}</th>
            <td>
              {!forward.trouble &&
                (forward.reach ? <span className="kv-mono">{reachOf(forward)}</span> : n.anyNode)}
              <Fault text={forward.trouble} />
              <Blocked forward={forward} />
            </td>
            <td className="kv-forward-target">
              <GuestLink vmid={forward.vmid} guests={guests} />,{" "}
              {forward["last-port"] ? n.samePorts : n.toPort(forward["to-port"])}
            </td>
            <td className="kv-acts">
              <span>
                <Act
                  name={t.account.remove}
                  label={t.account.removeThing(portOf(forward))}
                  refused={refused}
                  onClick={() => onRemove(forward)}
                />
              </span>
            </td>
          </tr>
        ))
      }
    </SortedTable>
  );
}
