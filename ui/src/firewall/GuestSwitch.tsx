/** The one switch that filters a guest. It stands for those of the datacenter, the guest and its cards. */

import { call } from "../api/client";
import {
  CLUSTER,
  guestPlace,
  hostPlace,
  optionsQuery,
  requests,
  switchCard,
  type GuestStatus,
  type Options,
  type Place,
} from "../api/firewall";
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

type Undo = () => Promise<unknown>;

/** Turns on all that a guest's filter needs. After a failure, each switch is as it was. */
async function filterGuest(guest: Guest, values: Values, f: FirewallText): Promise<void> {
  const undos: Undo[] = [];
  try {
    await turnOn(guest, values, f, undos);
  } catch (error) {
    // The first error is the cause. The tab's status shows a switch that could not be taken back.
    for (const undo of undos.reverse()) await undo().catch(() => undefined);
    throw error;
  }
}

/** Returns what sets these options back to their present values. */
async function undoOf(place: Place, keys: readonly (keyof Options)[]): Promise<Undo> {
  const before = await optionsQuery(place).queryFn();
  const values = Object.fromEntries(keys.map((key) => [key, before[key]?.toString()]));
  const unset = keys.filter((key) => before[key] === undefined);
  return () => requests.setOptions(place, { ...values, delete: unset.join() || undefined })({});
}

/** Turns the datacenter's switch on, for which the server turns those of the nodes off. */
async function turnClusterOn(vmid: number): Promise<Undo> {
  const hosts = (await call("GET", "/nodes")).map(({ node }) => hostPlace(node));
  const readHosts = () =>
    Promise.all(
      hosts.map((host) =>
        optionsQuery(host)
          .queryFn()
          .catch(() => undefined),
      ),
    );
  const [undo, before] = await Promise.all([undoOf(CLUSTER, ["enable", "filter_nodes"]), readHosts()]);
  await requests.setOptions(CLUSTER, { enable: 1, "kvorum-only-guest": vmid })({});
  return async () => {
    await undo();
    const after = await readHosts();
    for (const host of hosts.filter((_, index) => before[index]?.enable && !after[index]?.enable))
      await requests.setOptions(host, { enable: 1 })({});
  };
}

async function turnOn(guest: Guest, values: Values, f: FirewallText, undos: Undo[]): Promise<void> {
  const place = guestPlace(guest);
  const readStatus = () => call("GET", `/kvorum${place.path}/status`);
  const [status, config] = await Promise.all([readStatus(), readConfig(guestPath(guest))]);
  const { cards } = status;
  const hasBridge = (key: string) => !isVm(guest) || "bridge" in readProperties(String(config[key]), "model");
  const keys = cards.map(({ key }) => key);
  if (keys.length === 0) throw new Error(f.status.noCards);
  if (!keys.some(hasBridge)) throw new Error(f.status.cards["no-bridge"](keys.join(", ")));
  if (status.cluster !== "on") undos.push(await turnClusterOn(guest.vmid));
  // A card that the user has left out stays so.
  const hasChoice = cards.some(({ filter }) => filter === "on");
  for (const { key, filter } of cards) {
    const on = filter === "off" && !hasChoice && hasBridge(key);
    if (!on && filter !== "no-bridge") continue;
    await switchCard(guest, key, on);
    undos.push(() => switchCard(guest, key, !on));
  }
  const undo = await undoOf(place, ["enable", "dhcp"]);
  await requests.setOptions(place, { ...values, enable: 1 })({});
  undos.push(undo);
  // A node tests its kernel only when a guest asks for a filter.
  const unable = (await readStatus()).cards.find(({ filter }) => filter === "no-kernel");
  if (unable) throw new Error(f.status.cards["no-kernel"](unable.key));
}
