/** The one switch that filters a guest. It stands for those of the datacenter, the guest and its cards. */

import { call } from "../api/client";
import { CLUSTER, guestPlace, requests, switchCard, type GuestStatus, type Options } from "../api/firewall";
import { readConfig } from "../api/live";
import { guestPath } from "../api/paths";
import { readProperties } from "../guest/properties";
import { useFirewallText, type FirewallText } from "../i18n/firewall";
import type { Values } from "../shell/values";
import { isVm, labelOf, type Guest } from "../tree/model";
import { ChangeDialog, useChanges } from "./changes";
import { isSwitchedOn } from "./model";
import { FileSwitch, Switch } from "./Status";

interface Props {
  guest: Guest;
  /** It is undefined while the guest's node does not answer. */
  status: GuestStatus | undefined;
  options: Options;
  refused: string | undefined;
  clusterRefused: string | undefined;
}

export function GuestSwitch({ guest, status, options, refused, clusterRefused }: Props) {
  const f = useFirewallText();
  const { open, make } = useChanges();
  const [place, name] = [guestPlace(guest), labelOf(guest)];
  if (status === undefined)
    return options.enable ? <FileSwitch state="on" {...{ place, name, refused }} /> : null;
  if (isSwitchedOn(status))
    return (
      <>
        <FileSwitch state="on" {...{ place, name, refused }} />
        {status.cards.length > 1 &&
          status.cards.map(({ key, filter }) => (
            <Switch
              key={key}
              name={f.switches.card(key)}
              state={filter === "off" ? "off" : "on"}
              refused={refused}
              onSwitch={(on) => make(place, () => switchCard(guest, key, on))}
            />
          ))}
      </>
    );
  const needsCluster = status.cluster !== "on";
  const ask = () =>
    open(
      <ChangeDialog
        place={place}
        title={f.switches.onTitle(name)}
        submit={f.switches.turnOn}
        initial={{ dhcp: String(options.dhcp ?? 1) }}
        fields={() => [{ name: "dhcp", label: f.options.dhcp, kind: "check" }]}
        send={(values) => () => filterGuest(guest, values, f)}
      >
        <p>{f.switches.onText.guest}</p>
        {needsCluster && <p className="kv-quiet">{f.switches.onlyGuest}</p>}
      </ChangeDialog>,
    );
  const obstacle = needsCluster && clusterRefused ? `${f.status.cluster.off} ${clusterRefused}` : undefined;
  return <Switch name={name} state="off" refused={refused ?? obstacle} onSwitch={ask} />;
}

/** Turns on what a guest's filter needs. If the kernel can't filter, the guest's switch is left off. */
async function filterGuest(guest: Guest, values: Values, f: FirewallText): Promise<void> {
  const place = guestPlace(guest);
  const readStatus = () => call("GET", `/kvorum${place.path}/status`);
  const [status, config] = await Promise.all([readStatus(), readConfig(guestPath(guest))]);
  const { cards } = status;
  const hasBridge = (key: string) => !isVm(guest) || "bridge" in readProperties(String(config[key]), "model");
  const keys = cards.map(({ key }) => key);
  if (keys.length === 0) throw new Error(f.status.noCards);
  if (!keys.some(hasBridge)) throw new Error(f.status.cards["no-bridge"](keys.join(", ")));
  if (status.cluster !== "on")
    await requests.setOptions(CLUSTER, { enable: 1, "kvorum-only-guest": guest.vmid })({});
  // A card that the user has left out stays so.
  const hasChoice = cards.some(({ filter }) => filter === "on");
  for (const { key, filter } of cards) {
    if (filter === "no-bridge") await switchCard(guest, key, false);
    else if (filter === "off" && !hasChoice && hasBridge(key)) await switchCard(guest, key, true);
  }
  await requests.setOptions(place, { ...values, enable: 1 })({});
  // A node tests its kernel only when a guest asks for a filter.
  const unable = (await readStatus()).cards.find(({ filter }) => filter === "no-kernel");
  if (unable === undefined) return;
  await requests.setOptions(place, { enable: 0 })({}); // or else the guest could not start
  throw new Error(f.status.cards["no-kernel"](unable.key));
}
