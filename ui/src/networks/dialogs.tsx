/** The dialogs that create or change a private network, and add a port forward. */

import { addForward, changeNetwork, createNetwork, useNetworks, type Network } from "../api/networks";
import { previewForward } from "../api/previews";
import { useNetworksText } from "../i18n/networks";
import { useText } from "../i18n/text";
import { toOptions, type Option } from "../shell/fields";
import type { Ask } from "../shell/form";
import { FormDialog } from "../shell/FormDialog";
import type { Values } from "../shell/values";
import { changesOf, creationOf, formOf, forwardOf, isRange } from "./model";

const PROTOCOLS = toOptions({ tcp: "TCP", udp: "UDP" });

/** Creates a private network, or changes `network`. */
export function NetworkDialog({ network, onClose }: { network?: Network; onClose: () => void }) {
  const t = useText();
  const n = useNetworksText();
  const isNew = network === undefined;
  const save = async (values: Values) => {
    if (isNew) return createNetwork(creationOf(values));
    const changes = changesOf(network, values);
    if (Object.keys(changes).length > 0) await changeNetwork(network.name, changes);
  };
  return (
    <FormDialog
      title={isNew ? n.createTitle : t.options.editOf(network.name)}
      submit={isNew ? t.network.create : t.ha.save}
      initial={isNew ? { nat: "1" } : formOf(network)}
      fields={() => [
        isNew && { name: "name", label: t.column.name, hint: n.nameHint, isRequired: true },
        { name: "nat", label: n.nat, kind: "check", hint: n.natHint },
        isNew && { name: "range", label: n.range, hint: n.rangeHint, placeholder: n.automatic, isRare: true },
        { name: "allow", label: n.allow, hint: n.allowHint, isRare: isNew },
        { name: "address", label: n.address, hint: n.addressHint, isRare: isNew },
        {
          name: "mtu",
          label: "MTU",
          kind: "whole",
          placeholder: isNew ? n.automatic : undefined,
          isRequired: network?.mtu !== undefined,
          isRare: true,
        },
        { name: "comment", label: t.ha.comment, isRare: isNew },
      ]}
      save={save}
      onClose={onClose}
    />
  );
}

interface ForwardProps {
  network: string;
  /** The guests to which the user may forward a port. */
  guests: readonly Option[];
  /** Whether the dialog also asks for the network's floating address. */
  asksAddress: boolean;
  onClose: () => void;
}

export function ForwardDialog({ network, guests, asksAddress, onClose }: ForwardProps) {
  const t = useText();
  const n = useNetworksText();
  const networks = useNetworks().data ?? [];
  const save = async ({ address = "", ...values }: Values, ask: Ask) => {
    const forward = forwardOf(values, network, networks);
    ask(await previewForward(forward));
    // The address comes first, because this step can be repeated after a refused port.
    if (address.trim() !== "") await changeNetwork(network, { address: address.trim() });
    await addForward(forward);
  };
  return (
    <FormDialog
      title={n.forwardTitle(network)}
      submit={t.ha.add}
      initial={{ protocol: "tcp", vmid: guests[0]?.value ?? "" }}
      fields={({ port }) => [
        { name: "port", label: n.nodePort, hint: n.nodePortHint, isRequired: true, isHalf: true },
        { name: "protocol", label: n.protocol, kind: "select", options: PROTOCOLS, isHalf: true },
        { name: "vmid", label: n.guest, kind: "select", options: guests, isRequired: true },
        !isRange(port) && { name: "to-port", label: n.guestPort, kind: "whole", placeholder: port },
        asksAddress && { name: "address", label: n.address, hint: n.firstAddressHint },
      ]}
      save={save}
      onClose={onClose}
    >
      <p className="kv-quiet">{n.forwardText}</p>
    </FormDialog>
  );
}
