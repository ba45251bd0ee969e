/** The section Networks: the guests' networks, each with its port forwards and its guests. */

import type { ReactNode } from "react";
import {
  applyNetworks,
  discardNetworkChanges,
  removeForward,
  removeNetwork,
  useForwards,
  useNetworks,
  type Forward,
  type Network,
} from "../api/networks";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useNetworksText } from "../i18n/networks";
import { useText } from "../i18n/text";
import { Failure, useAttempt } from "../shell/form";
import { ConfirmDialog } from "../shell/FormDialog";
import { useChangeRefusal, useDialog } from "../shell/ListPanel";
import { Loading } from "../shell/Loading";
import { Act, Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { useTaskFocus } from "../tasks/focus";
import { hasPeers, type Cluster } from "../tree/model";
import { ForwardDialog, NetworkDialog } from "./dialogs";
import { isPrivate, portOf, strayForwards, targetsOf } from "./model";
import { Fault, ForwardTable, GuestList, labelIn, useGuestsById, type GuestsById } from "./tables";
import "./networks.css";

/** What all panels of the tab need. */
interface Shared {
  guests: GuestsById;
  /** Whether another node can take over from a failed one. */
  hasPeers: boolean;
  /** Why the user can't change networks now. */
  refused: string | undefined;
  open: (dialog: ReactNode) => void;
  close: () => void;
}

export function NetworksTab({ cluster }: { cluster: Cluster }) {
  const n = useNetworksText();
  const { data: networks, error } = useNetworks({ polled: true });
  const forwards = useForwards();
  const { dialog, open, close } = useDialog();
  const refused = useChangeRefusal(cluster)("/sdn", "SDN.Allocate");
  const shared = { guests: useGuestsById(cluster), hasPeers: hasPeers(cluster), refused, open, close };
  if (!networks) return <Loading error={error} />;
  const strays = strayForwards(forwards.data ?? [], networks);
  const failure = error ?? forwards.error;
  return (
    <div className="kv-stack">
      {failure && <ReadFailure error={failure} />}
      <div className="kv-network-head">
        <p className="kv-quiet">{n.text}</p>
        <Act
          name={n.create}
          primary={networks.length === 0}
          refused={refused}
          onClick={() => open(<NetworkDialog onClose={close} />)}
        />
      </div>
      {networks.some(({ state }) => state) && <Pending {...shared} />}
      {strays.length > 0 && (
        <Panel title={n.strays}>
          <Forwards forwards={strays} {...shared} />
        </Panel>
      )}
      {[...networks.filter(isPrivate), ...networks.filter((each) => !isPrivate(each))].map((network) => (
        <NetworkPanel key={network.name} network={network} {...shared} />
      ))}
      {dialog}
    </div>
  );
}

/** Offers to apply or discard what somebody has changed in the files or below /cluster/sdn. */
function Pending({ refused, open, close }: Shared) {
  const t = useText();
  const n = useNetworksText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const discard = (
    <ConfirmDialog
      title={n.discardAsk}
      text={n.discardText}
      submit={n.discard}
      run={discardNetworkChanges}
      onClose={close}
    />
  );
  const apply = () => working || void attempt(() => applyNetworks().then(follow));
  return (
    <Panel
      title={t.network.pending}
      aside={
        <span className="kv-actions">
          <Act name={n.discard} refused={refused} onClick={() => open(discard)} />
          <Act name={n.apply} primary refused={refused} onClick={apply} />
        </span>
      }
    >
      <Failure text={failure} />
      <p className="kv-quiet">{n.pendingText}</p>
    </Panel>
  );
}

function NetworkPanel({ network, ...shared }: Shared & { network: Network }) {
  const n = useNetworksText();
  const { name, state, comment } = network;
  const isEditable = isPrivate(network) && state !== "new";
  return (
    <Panel title={name} aside={isEditable && <NetworkActions network={network} {...shared} />}>
      {comment && <p className="kv-notes">{comment}</p>}
      {state && <p className="kv-late">{n.states[state] ?? state}</p>}
      <Fault text={network.trouble} />
      <NetworkFacts network={network} />
      {network.forwards.length > 0 && (
        <div className="kv-network-part">
          <h3>{n.forwards}</h3>
          <Forwards forwards={network.forwards} {...shared} />
          {shared.hasPeers && !network.address && <p className="kv-quiet">{n.nodesAddress}</p>}
        </div>
      )}
      {state !== "new" && <GuestList network={network} guests={shared.guests} />}
    </Panel>
  );
}

function NetworkActions({ network, ...shared }: Shared & { network: Network }) {
  const { guests, refused, open, close } = shared;
  const t = useText();
  const n = useNetworksText();
  const may = useRights();
  const { name } = network;
  const reachable = targetsOf(network);
  const targets = reachable
    .filter(({ vmid }) => may(`/vms/${vmid}`, "VM.Config.Network"))
    .map(({ vmid, address = "" }) => ({
      value: String(vmid),
      label: `${labelIn(guests, vmid)} (${address})`,
    }));
  const whyNoTarget = reachable.length > 0 ? t.rights.lacks("VM.Config.Network") : n.noTarget;
  const removal = (
    <ConfirmDialog
      title={n.removeAsk(name)}
      text={n.removeText}
      affects={{ type: "network", id: name }}
      run={() => removeNetwork(name)}
      onClose={close}
    />
  );
  return (
    <span className="kv-actions">
      <Act
        name={n.addForward}
        refused={refused ?? (targets.length > 0 ? undefined : whyNoTarget)}
        onClick={() =>
          open(
            <ForwardDialog
              network={name}
              guests={targets}
              asksAddress={shared.hasPeers && !network.address}
              onClose={close}
            />,
          )
        }
      />
      <Act
        name={t.ha.edit}
        label={t.options.editOf(name)}
        refused={refused}
        onClick={() => open(<NetworkDialog network={network} onClose={close} />)}
      />
      <Act
        name={t.account.remove}
        label={t.account.removeThing(name)}
        refused={refused ?? (network.guests.length > 0 ? n.inUse : undefined)}
        onClick={() => open(removal)}
      />
    </span>
  );
}

function NetworkFacts({ network }: { network: Network }) {
  const n = useNetworksText();
  const { type, zone, tag, nat, allow, gateway, state, "gateway-node": node } = network;
  const isOwn = isPrivate(network);
  const reaches = [...(nat ? [n.internet] : []), ...allow].join(", ");
  const nodeLink = node && <a href={hrefOf({ view: "node", node })}>{node}</a>;
  return (
    <Facts
      isWide
      facts={[
        [n.type, isOwn ? n.private : n.inZone(n.types[type] ?? type, zone)],
        [type === "vlan" ? "VLAN" : "VNI", isOwn ? undefined : tag],
        [n.range, network.ranges.join(", ")],
        [n.reaches, isOwn ? reaches || n.onlyEachOther : nat ? n.internet : undefined],
        [n.gateway, gateway],
        [n.gatewayNode, isOwn && state !== "new" ? nodeLink || n.noGateway : undefined],
        [n.address, network.address],
        [n.onlyOn, network.nodes.join(", ")],
      ]}
    />
  );
}

function Forwards({ forwards, guests, refused, open, close }: Shared & { forwards: readonly Forward[] }) {
  const n = useNetworksText();
  const ask = (forward: Forward) =>
    open(
      <ConfirmDialog
        title={n.removeForwardAsk(portOf(forward))}
        text={n.removeForwardText}
        run={() => removeForward(forward)}
        onClose={close}
      />,
    );
  return <ForwardTable forwards={forwards} guests={guests} refused={refused} onRemove={ask} />;
}
