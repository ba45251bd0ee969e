/** The dialogs that add or edit a container's resources and network cards. Options without a field are kept. */

import { useState } from "react";
import { useContainerDevices } from "../api/containers";
import { setOptions, useFormerDrive, type PendingRow, type Settings } from "../api/guest";
import { previewSettings } from "../api/previews";
import { Edited } from "../guest/Edited";
import { isOn } from "../guest/mounts";
import { freeKey, printProperties, readProperties } from "../guest/properties";
import { usedKeysOf, type Values } from "../hardware/model";
import { useContainerText } from "../i18n/containers";
import { useText } from "../i18n/text";
import type { Ask } from "../shell/form";
import { FormDialog, type FieldSpec } from "../shell/FormDialog";
import { changed, withDelete } from "../shell/values";
import type { Guest } from "../tree/model";
import { useFields } from "./fields";
import { formName, isStatic, type Form } from "./model";

interface Props {
  guest: Guest;
  rows: readonly PendingRow[];
  /** The settings, with pending changes applied. */
  config: Values;
  form: Form;
  /** The device's setting; undefined for a new device. */
  editedKey?: string;
  onClose: () => void;
}

export function DeviceForm(props: Props) {
  const Dialog =
    { memory: Limits, cpu: Limits, nic: Card, dev: HostDevice, unused: FormerMount }[props.form as string] ??
    Mount;
  return <Dialog {...props} />;
}

interface FrameProps extends Props {
  initial: Values;
  fields: (values: Values) => (FieldSpec | false)[];
  /** The settings that the dialog changes. */
  names: string[];
  toSettings: (values: Values) => Settings;
  onEdit?: (name: string, value: string) => void;
}

function Frame({
  guest,
  config,
  form,
  editedKey,
  initial,
  fields,
  names,
  toSettings,
  onEdit,
  onClose,
}: FrameProps) {
  const t = useText();
  const name = formName(form, t, useContainerText());
  const title = editedKey === undefined ? t.hardware.addOf(name) : t.hardware.editOf(name);
  const save = async (values: Values, ask: Ask) => {
    const settings = toSettings(values);
    ask(await previewSettings(guest, settings));
    if (Object.keys(settings).length > 0) await setOptions(guest, { ...settings, digest: config.digest });
  };
  return (
    <FormDialog
      title={form === "unused" ? t.hardware.attachOf(editedKey ?? "") : title}
      submit={t.hardware.save}
      initial={initial}
      fields={fields}
      save={save}
      onEdit={onEdit}
      onClose={onClose}
    >
      <Edited settings={config} names={names} />
    </FormDialog>
  );
}

/** Returns the setting that the dialog writes, and the options that it has now. */
function useSetting({ rows, config, editedKey, form }: Props, family: string, firstOption: string) {
  const [key] = useState(() =>
    editedKey && form !== "unused" ? editedKey : freeKey(family, usedKeysOf(rows)),
  );
  const before = readProperties(config[editedKey ?? ""] ?? "", firstOption);
  const toSettings = (options: Values) => ({
    [key]: printProperties({ ...before, ...options }, firstOption),
  });
  return { key, before, toSettings };
}

const flag = (value: string | undefined): string => (value === "1" ? value : "");

function Limits(props: Props) {
  const t = useText();
  const c = useContainerText();
  const { fields } = useFields(props.guest.node);
  const specs: FieldSpec[] =
    props.form === "memory"
      ? [fields.memory, fields.swap]
      : [
          { ...fields.cores, hint: c.fields.coresHint },
          { name: "cpulimit", label: t.hardware.cpuLimit, unit: "number", isHalf: true },
        ];
  const initial = { memory: "512", swap: "512", ...props.config };
  return (
    <Frame
      {...props}
      initial={initial}
      fields={() => specs}
      names={specs.map(({ name }) => name)}
      toSettings={(values) => withDelete(changed(initial, values))}
    />
  );
}

/** Attaches an unused volume with the path and the options that it had before. */
function FormerMount(props: Props) {
  const { former, isKnown } = useFormerDrive(props.guest, props.editedKey ?? "");
  return isKnown && <Mount {...props} former={former?.key.startsWith("mp") ? former.options : {}} />;
}

function Mount({ former, ...props }: Props & { former?: Values }) {
  const { fields: f } = useContainerText();
  const { fields, proposed, formatOn } = useFields(props.guest.node);
  const { key, before: present, toSettings } = useSetting(props, "mp", "volume");
  const before = { ...former, ...present };
  const isBound = props.form === "bind";
  const isNewVolume = !isBound && props.editedKey === undefined;
  const included = isOn(before.backup) ? "1" : "";
  const hasOwnMap = ![undefined, "passthrough"].includes(before.idmap);
  return (
    <Frame
      {...props}
      initial={{
        ...proposed,
        gib: "8",
        ...before,
        owners: before.idmap === "passthrough" ? "1" : "0",
        backup: isOn(before.backup ?? "1") ? "1" : "0",
        shared: isOn(before.shared) ? "1" : "0",
      }}
      fields={() => [
        isNewVolume && fields.storage,
        isNewVolume && fields.gib,
        isBound && { name: "volume", label: f.source, placeholder: "/mnt/media", isRequired: true },
        {
          name: "mp",
          label: f.path,
          placeholder: "/data",
          hint: isNewVolume ? f.takesOver : undefined,
          isRequired: true,
        },
        isBound &&
          !hasOwnMap && { name: "owners", label: f.sameOwners, kind: "check", hint: f.sameOwnersHint },
        isBound && { name: "shared", label: f.shared, kind: "check", hint: f.sharedHint },
        !isBound && !isNewVolume && { name: "backup", label: f.backup, kind: "check" },
        { name: "ro", label: f.readOnly, kind: "check" },
      ]}
      names={[key]}
      toSettings={({ storage = "", gib = "", owners, ro, shared, backup, ...options }) =>
        toSettings({
          ...former,
          ...options,
          ...(isBound ? { shared: flag(shared) } : { backup: backup === "0" ? "0" : included }),
          ...(isNewVolume && { volume: `${storage}:${gib}`, format: formatOn(storage) }),
          ...(owners !== undefined && { idmap: owners === "1" ? "passthrough" : "" }),
          ro: flag(ro),
          previous: "", // only an unused volume has this mark
        })
      }
    />
  );
}

const OPEN_MODE = "0666";

function HostDevice(props: Props) {
  const { fields: f } = useContainerText();
  const { key, before, toSettings } = useSetting(props, "dev", "path");
  const isNew = props.editedKey === undefined;
  const taken = Object.values(props.config).map((value) => readProperties(value, "path").path);
  const found = (useContainerDevices(props.guest.node).data ?? []).filter((path) => !taken.includes(path));
  const options = found.map((path) => {
    const use = Object.entries(f.uses).find(([start]) => path.startsWith(start))?.[1];
    return { value: path, label: use ? `${path} (${use})` : path };
  });
  const wasOpen = before.mode === OPEN_MODE;
  return (
    <Frame
      {...props}
      initial={{
        found: found[0] ?? "",
        ...before,
        open: isNew || wasOpen ? "1" : "0",
        backup: isOn(before.backup) ? "1" : "0",
        shared: isOn(before.shared) ? "1" : "0",
      }}
      fields={(values) => [
        isNew && {
          name: "found",
          label: f.device,
          kind: "select",
          options: [...options, { value: "", label: f.otherDevice }],
        },
        (!isNew || !values.found) && {
          name: "path",
          label: f.devicePath,
          placeholder: "/dev/",
          isRequired: true,
        },
        { name: "open", label: f.forAll, kind: "check" },
      ]}
      names={[key]}
      toSettings={({ found = "", path = found, open }) =>
        toSettings({ path, ...((open === "1") !== wasOpen && { mode: wasOpen ? "" : OPEN_MODE }) })
      }
    />
  );
}

function Card(props: Props) {
  const t = useText();
  const { fields: f } = useContainerText();
  const { fields, proposed, isPrivate } = useFields(props.guest.node);
  const { key, before, toSettings } = useSetting(props, "net", "");
  const [chosen, setChosen] = useState(before.bridge);
  // A card's old address does not fit the private network to which it moves.
  const present = chosen !== before.bridge && isPrivate(chosen) ? { ...before, ip: "dhcp" } : before;
  const cards = Object.entries(props.config).flatMap(([name, value]) =>
    /^net\d/.test(name) ? [readProperties(value, "")] : [],
  );
  // A further card of an application container needs the node to set its address, like the first.
  const managed = props.editedKey === undefined && cards.some((card) => card["host-managed"] === "1");
  const fresh = {
    name: freeKey(
      "eth",
      cards.map(({ name = "" }) => name),
    ),
    bridge: proposed.bridge,
    ip: "dhcp",
  };
  const firewall = before.firewall === "0" ? "0" : "1";
  const half = { isHalf: true };
  return (
    <Frame
      {...props}
      initial={{ ...(props.editedKey === undefined ? fresh : present), firewall }}
      onEdit={(name, value) => name === "bridge" && setChosen(value)}
      fields={({ bridge, ip, ip6 }) => [
        { name: "name", label: f.cardName, isRequired: true, ...half },
        fields.bridge,
        fields.ip,
        { ...fields.gw, isDisabled: !isStatic(ip) },
        { name: "ip6", label: f.ip6, hint: f.ip6Hint, ...half },
        { name: "gw6", label: f.gw6, isDisabled: !isStatic(ip6), ...half },
        { name: "firewall", label: t.tab.firewall, kind: "check", hint: t.hardware.firewallHint },
        !isPrivate(bridge) && fields.tag,
        { name: "rate", label: t.hardware.rate, unit: "MB/s", isRare: true, ...half },
        { name: "hwaddr", label: t.hardware.mac, placeholder: t.hardware.macMade, isRare: true },
        { name: "link_down", label: t.hardware.cableOut, kind: "check", isRare: true },
      ]}
      names={[key]}
      toSettings={(values) =>
        toSettings({
          ...values,
          ...(!isStatic(values.ip) && { gw: "" }),
          ...(!isStatic(values.ip6) && { gw6: "" }),
          ...(isPrivate(values.bridge) && { tag: "" }),
          ...(managed && { "host-managed": "1" }),
          firewall: values.firewall === firewall ? (before.firewall ?? "") : flag(values.firewall) || "0",
          link_down: flag(values.link_down),
        })
      }
    />
  );
}
