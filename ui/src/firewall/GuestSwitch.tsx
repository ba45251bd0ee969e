/** The one switch that filters a guest. It also lifts what overrides it: the datacenter's or all cards' "off". */

import { call } from "../api/client";
import {
  CLUSTER,
  guestPlace,
  optionsQuery,
  requests,
  switchCard,
  type GuestStatus,
  type Options,
} from "../api/firewall";
import { readConfig } from "../api/live";
import { guestPath } from "../api/paths";
import { readProperties } from "../guest/properties";
import { useFirewallText, type FirewallText } from "../i18n/firewall";
import { isVm, labelOf, type Guest } from "../tree/model";
import { useChanges } from "./changes";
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
  const { confirm, make } = useChanges();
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
    confirm(place, () => filterGuest(guest, f), {
      title: f.switches.onTitle(name),
      text: f.switches.onText.guest + (needsCluster ? ` ${f.switches.allGuests}` : ""),
      submit: f.switches.turnOn,
    });
  const obstacle = needsCluster && clusterRefused ? `${f.status.cluster.off} ${clusterRefused}` : undefined;
  return <Switch name={name} state="off" refused={refused ?? obstacle} onSwitch={ask} />;
}

type Undo = () => Promise<unknown>;

/** Turns on all that a guest's filter needs. After a failure, each switch is as it was. */
async function filterGuest(guest: Guest, f: FirewallText): Promise<void> {
  const undos: Undo[] = [];
  try {
    await turnOn(guest, f, undos);
  } catch (error) {
    // The first error is the cause. The tab's status shows a switch that could not be taken back.
    for (const undo of undos.reverse()) await undo().catch(() => undefined);
    throw error;
  }
}

async function turnOn(guest: Guest, f: FirewallText, undos: Undo[]): Promise<void> {
  const place = guestPlace(guest);
  const readStatus = () => call("GET", `/kvorum${place.path}/status`);
  const [status, config] = await Promise.all([readStatus(), readConfig(guestPath(guest))]);
  const { cards } = status;
  const hasBridge = (key: string) => !isVm(guest) || "bridge" in readProperties(String(config[key]), "model");
  const keys = cards.map(({ key }) => key);
  if (keys.length === 0) throw new Error(f.status.noCards);
  if (!keys.some(hasBridge)) throw new Error(f.status.cards["no-bridge"](keys.join(", ")));
  if (status.cluster === "unconfirmed") throw new Error(f.status.cluster.unconfirmed);
  if (status.cluster === "off") {
    // Without the option, the nodes stay unfiltered.
    await requests.setOptions(CLUSTER, { delete: "enable" })({});
    undos.push(() => requests.setOptions(CLUSTER, { enable: 0 })({}));
  }
  // A card that the user has left out stays so.
  const hasChoice = cards.some(({ filter }) => filter === "on");
  for (const { key, filter } of cards) {
    const on = filter === "off" && !hasChoice && hasBridge(key);
    if (!on && filter !== "no-bridge") continue;
    await switchCard(guest, key, on);
    undos.push(() => switchCard(guest, key, !on));
  }
  const { enable } = await optionsQuery(place).queryFn();
  await requests.setOptions(place, { enable: 1 })({});
  undos.push(() => requests.setOptions(place, { enable })({}));
  // A node tests its kernel only when a guest asks for a filter.
  const unable = (await readStatus()).cards.find(({ filter }) => filter === "no-kernel");
  if (unable) throw new Error(f.status.cards["no-kernel"](unable.key));
}
