/** The first steps that `pvenode setup` also offers, from the same proposal: address, bridge and storage. */

import { useState, type ReactNode } from "react";
import { ROOT } from "../api/access";
import { createBridge } from "../api/problems";
import { makeFirstStorage, setOwnAddress, useProposal, type Proposal, type Source } from "../api/setup";
import { deSetup } from "../i18n/deSetup";
import { enSetup } from "../i18n/enSetup";
import { useLanguage, useText } from "../i18n/text";
import { bytes } from "../i18n/units";
import { NetworkDialog } from "../networks/dialogs";
import { plain } from "../shell/fields";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { laterDialog } from "../shell/later";
import { useDialog } from "../shell/ListPanel";
import { Act } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { withoutDefaults } from "../shell/values";
import { useSession } from "../api/session";
import { useTaskFocus } from "../tasks/focus";

export interface FirstStep {
  name: string;
  title: ReactNode;
  text: string;
  isDone: boolean;
  button?: ReactNode;
}

const TYPES = [
  { value: "lvmthin", label: "LVM-thin" },
  { value: "zfspool", label: "ZFS" },
];

const AccountDialog = laterDialog(async () => (await import("../account/AccountDialog")).AccountDialog);

const useSetupText = () => ({ en: enSetup, de: deSetup })[useLanguage().language];

function useDescribe(): (source: Source) => string {
  const [t, { language }] = [useSetupText(), useLanguage()];
  return ({ name, kind, size, model, serial, holds }) => {
    const content = kind !== "disk" ? t.kinds[kind] : holds.length > 0 ? t.holds(holds.join(", ")) : t.empty;
    return `${name} (${[size > 0 && bytes(size, language), content, model, serial].filter(Boolean).join(", ")})`;
  };
}

/** Returns the steps and their open dialog. Only root gets steps, and only on an installed node. */
export function useServerSteps(node: string, isShown: boolean): { steps: FirstStep[]; dialog: ReactNode } {
  const [t, { problems }, describe, session] = [useSetupText(), useText(), useDescribe(), useSession()];
  const [hasStarted, setStarted] = useState(false);
  const enabled = isShown && session.state === "in" && session.user === ROOT;
  const proposal = useProposal(node, { enabled, polled: hasStarted });
  const { dialog, open, close } = useDialog();
  const { follow } = useTaskFocus();
  if (!enabled || !proposal) return { steps: [], dialog };
  const onStarted = (upid: string) => {
    setStarted(true);
    follow(upid);
  };
  const { bridge, card, caution, storages, sources } = proposal;
  const button = (name: string, content: ReactNode) => <Act name={name} onClick={() => open(content)} />;
  const network = proposal.networks?.[0];
  const isBridgeable = card !== "" && !caution;
  const obstacle = caution ? t.cautions[caution] : t.noCard;
  const offer = isBridgeable ? t.bridgeText(card) : `${obstacle} ${t.withoutBridge}`;
  const onClosed = () => {
    setStarted(true);
    close();
  };
  const steps: FirstStep[] = [];
  if (proposal.public) {
    const { firewall, second_factor: hasFactor } = proposal.public;
    steps.push(
      {
        name: "firewall",
        title: <a href={hrefOf({ view: "datacenter", tab: "firewall" })}>{t.firewall}</a>,
        text: firewall ? t.firewallDone : t.firewallText,
        isDone: Boolean(firewall),
      },
      {
        name: "factor",
        title: t.factor,
        text: hasFactor ? t.factorDone : t.factorText,
        isDone: Boolean(hasFactor),
        button: !hasFactor && button(t.addFactor, <AccountDialog user={ROOT} onClose={onClosed} />),
      },
    );
  }
  if (proposal.needs_address)
    steps.push({
      name: "address",
      title: t.address,
      text: t.addressText(node),
      isDone: false,
      button: button(
        t.choose,
        <FormDialog
          title={t.address}
          submit={t.save}
          initial={{ address: proposal.address }}
          fields={() => [
            { name: "address", label: t.addressLabel, kind: "select", options: plain(proposal.addresses) },
          ]}
          save={(values) => setOwnAddress(node, values)}
          onClose={close}
        />,
      ),
    });
  steps.push({
    name: "bridge",
    title: <a href={hrefOf({ view: "node", node, tab: "network" })}>{t.bridge}</a>,
    text: bridge ? t.bridgeDone(bridge) : network ? t.networkDone(network) : offer,
    isDone: bridge !== "" || network !== undefined,
    button: !isBridgeable
      ? button(t.makeNetwork, <NetworkDialog onClose={onClosed} />)
      : button(
          problems.bridge,
          <ConfirmDialog
            title={problems.bridgeAsk(node)}
            text={problems.bridgeText}
            submit={problems.bridge}
            run={() => createBridge(node).then(onStarted)}
            onClose={close}
          />,
        ),
  });
  const title = <a href={hrefOf({ view: "node", node, tab: "disks" })}>{t.storage}</a>;
  if (storages.length > 0) {
    const text = t.storageDone(storages.map(({ storage }) => storage).join(", "));
    steps.push({ name: "storage", title, text, isDone: true });
  } else if (sources[0]) {
    const form = <StorageDialog proposal={proposal} onStarted={onStarted} onClose={close} />;
    const text = t.storageText(describe(sources[0]));
    steps.push({ name: "storage", title, text, isDone: false, button: button(t.make, form) });
  }
  return { steps, dialog };
}

interface StorageProps {
  proposal: Proposal;
  onStarted: (upid: string) => void;
  onClose: () => void;
}

function StorageDialog({ proposal: { node, sources, installed }, onStarted, onClose }: StorageProps) {
  const [t, describe] = [useSetupText(), useDescribe()];
  const options = sources.map((source) => ({ value: source.name, label: describe(source) }));
  const diskOf = (on = "") => sources.find(({ name, kind }) => name === on && kind === "disk");
  return (
    <FormDialog
      title={t.storage}
      submit={t.make}
      initial={{ on: sources[0]?.name ?? "", type: "lvmthin" }}
      fields={({ on = "", type }) => {
        const installs = type === "zfspool" ? t.installsZfs : t.installs;
        const hint = installed.some((each) => each === type) ? undefined : installs;
        const isDisk = diskOf(on) !== undefined;
        return [
          { name: "on", label: t.where, kind: "select", options },
          isDisk && { name: "type", label: t.type, kind: "select", options: TYPES, hint },
          isDisk && { name: "typed", label: t.confirm(on), mustBe: on },
        ];
      }}
      save={({ on, type }) => {
        const disk = diskOf(on);
        const checks = disk && {
          type,
          serials: disk.serial || disk.wwn,
          erase: Number(disk.holds.length > 0),
        };
        const settings = withoutDefaults({ on, ...checks }, { type: "lvmthin", erase: 0 });
        return makeFirstStorage(node, settings).then(onStarted);
      }}
      onClose={onClose}
    />
  );
}
