/** The choice of a card's bridge, for all dialogs that have one. */

import { useBridges } from "../api/guest";
import { useNetworks } from "../api/networks";
import { useText } from "../i18n/text";
import type { Option } from "../shell/fields";
import { bridgesOf } from "./model";

/** Returns the options for a node, the first of them, and a function that recognises a private network. */
export function useBridgeChoice(node: string) {
  const t = useText();
  const interfaces = useBridges(node).data ?? [];
  const networks = useNetworks({ enabled: interfaces.some(({ type }) => type === "vnet") }).data ?? [];
  const bridges = bridgesOf(interfaces, networks);
  const options = bridges.map(({ name, kind }): Option => ({
    value: name,
    label: kind === "bridge" ? name : `${name} (${t.hardware.networkKinds[kind]})`,
  }));
  const isPrivate = (bridge: string | undefined) =>
    bridges.some(({ name, kind }) => name === bridge && kind === "private");
  return { options, first: bridges[0]?.name, isPrivate };
}
