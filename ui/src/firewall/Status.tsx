/** Says whether packets are filtered, and shows the switches on which that depends. */

import type { ReactNode } from "react";
import { CLUSTER, requests, type GuestStatus, type Options, type Place } from "../api/firewall";
import { ReadFailure } from "../errors/Failure";
import { useFirewallText } from "../i18n/firewall";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { Trouble } from "../shell/Trouble";
import { StateText } from "../tree/icons";
import { ChangeDialog, useChanges } from "./changes";
import { optionsFields, optionsForm, optionsParameters } from "./forms";
import type { Judgement } from "./model";

const LOOKS = { filtered: "online", partly: "unknown", open: "stopped", unknown: "unknown" };

interface Props {
  place: Place;
  options: Options | undefined;
  judgement: Judgement | undefined;
  error: Error | null;
  refused: string | undefined;
  /** The switches. */
  children: ReactNode;
}

export function StatusPanel({ place, options, judgement, error, refused, children }: Props) {
  const t = useText();
  const f = useFirewallText();
  const { open } = useChanges();
  const edit = (before: Options) => {
    const initial = optionsForm(place.level, before);
    open(
      <ChangeDialog
        place={place}
        title={f.optionsTitle}
        submit={t.ha.save}
        initial={initial}
        fields={() => optionsFields(place.level, f)}
        send={(shown) => requests.setOptions(place, optionsParameters(initial, shown))}
      />,
    );
  };
  return (
    <Panel
      title={t.guest.status}
      aside={options && <Act name={t.tab.options} refused={refused} onClick={() => edit(options)} />}
    >
      {error && <ReadFailure error={error} />}
      {!judgement && !error && <Loading />}
      {judgement && (
        <p role="status">
          <StateText state={LOOKS[judgement.result]} text={f.status.results[judgement.result]} />{" "}
          {judgement.sentences.join(" ")}
        </p>
      )}
      <Trouble of={options} />
      <ul className="kv-firewall-switches">{children}</ul>
    </Panel>
  );
}

interface SwitchProps {
  name: string;
  state: GuestStatus["cluster"];
  refused: string | undefined;
  onSwitch: (on: boolean) => void;
}

export function Switch({ name, state, refused, onSwitch }: SwitchProps) {
  const { switches } = useFirewallText();
  const button = (verb: string, on: boolean) => (
    <Act name={verb} label={`${name}: ${verb}`} refused={refused} onClick={() => onSwitch(on)} />
  );
  return (
    <li>
      <span>{name}</span>
      <StateText
        state={{ on: "online", off: "stopped", unconfirmed: "unknown" }[state]}
        text={switches.states[state]}
      />
      {state !== "on" && button(state === "off" ? switches.turnOn : switches.confirm, true)}
      {state !== "off" && button(switches.turnOff, false)}
    </li>
  );
}

/** A switch that sets `enable` in a file, after a question that says what follows. */
export function FileSwitch({ place, ...props }: Omit<SwitchProps, "onSwitch"> & { place: Place }) {
  const { switches } = useFirewallText();
  const { confirm } = useChanges();
  const ask = (on: boolean) =>
    confirm(place, requests.setOptions(place, { enable: Number(on) }), {
      title: (on ? switches.onTitle : switches.offTitle)(props.name),
      text: switches[on ? "onText" : "offText"][place.level],
      submit: on ? switches.turnOn : switches.turnOff,
    });
  return <Switch {...props} onSwitch={ask} />;
}

export function ClusterSwitch(props: Pick<SwitchProps, "state" | "refused">) {
  return <FileSwitch {...props} place={CLUSTER} name={useText().datacenter} />;
}
