/** Gives a guest a PCI device or a directory of its node, or changes such a setting. */

import { useState } from "react";
import { setOptions, type PendingRow } from "../api/guest";
import { useMappings, usePciDevices } from "../api/mappings";
import { useSession } from "../api/session";
import { previewSettings } from "../api/previews";
import { ReadFailure } from "../errors/Failure";
import { freeKey, printProperties, readProperties } from "../guest/properties";
import { useDeviceText } from "../i18n/devices";
import { useText } from "../i18n/text";
import { labelOf, pciChoices } from "../mappings/model";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import type { Guest } from "../tree/model";
import { nextSettingsOf, usedKeysOf } from "./model";

export type HostDeviceKind = "hostpci" | "virtiofs";

interface Props {
  guest: Guest;
  rows: readonly PendingRow[];
  kind: HostDeviceKind;
  /** The key of the setting to change. Without it, the dialog adds one. */
  editedKey?: string | undefined;
  onClose: () => void;
}

export function HostDeviceDialog({ guest, rows, kind, editedKey, onClose }: Props) {
  const [t, d, session] = [useText(), useDeviceText(), useSession()];
  const isPci = kind === "hostpci";
  const [settings, key] = [nextSettingsOf(rows), editedKey ?? freeKey(kind, usedKeysOf(rows))];
  const isQ35 = settings.machine?.includes("q35") ?? false;
  const [mappingKey, defaultKey] = isPci ? ["mapping", "host"] : ["dirid", "dirid"];
  const [values, setValues] = useState<Record<string, string | undefined>>(() =>
    readProperties(settings[key] ?? (isPci && isQ35 ? "pcie=1" : ""), defaultKey),
  );
  const set = (changes: Record<string, string | undefined>) => setValues({ ...values, ...changes });
  const mappings = useMappings(isPci ? "pci" : "dir");
  const mayUseAddress = isPci && session.state === "in" && session.user === "root@pam";
  const devices = usePciDevices(guest.node, mayUseAddress);
  const choices = pciChoices(devices.data ?? []);
  const mapping = mappings.data?.find(({ id }) => id === values[mappingKey]);
  const choice = choices.find(({ path }) => path === values.host);
  const onNode = mapping?.["kvorum-nodes"]?.[guest.node];
  const users = onNode?.users ?? [choice?.first["kvorum-vmid"] ?? guest.vmid];
  const others = users.filter((vmid) => vmid !== guest.vmid).join(", ");
  const obstacle =
    mapping && !onNode
      ? d.notOn(guest.node)
      : (onNode?.checks[0]?.message ?? (values.mdev ? undefined : choice?.obstacle));
  const options = [
    ...(mappings.data ?? []).map(({ id }) => ({ value: id, label: isPci ? d.mapping(id) : id })),
    ...choices.map((each) => ({ value: each.path, label: labelOf(each, d.allFunctions) })),
  ];
  const source = values[mappingKey] ?? values.host ?? "";
  const flag = (name: keyof typeof d.flags, byDefault = false) => (
    <CheckField
      id={name}
      label={d.flags[name]}
      checked={values[name] === undefined ? byDefault : values[name] === "1"}
      onChange={(isOn) => set({ [name]: isOn === byDefault ? undefined : String(Number(isOn)) })}
    />
  );
  const { errors, attempt, ...state } = useAttempt(key);
  const submit = () =>
    attempt(async (ask) => {
      const changes = { [key]: printProperties(values, defaultKey), digest: settings.digest };
      ask(await previewSettings(guest, changes));
      await setOptions(guest, changes);
      onClose();
    });
  const name = t.hardware.others[kind];
  const error = mappings.error ?? devices.error;
  return (
    <Dialog
      title={editedKey ? t.options.editOf(`${name} ${key}`) : t.hardware.addOf(name)}
      attempt={state}
      submit={editedKey ? t.ha.save : t.hardware.add}
      ready={source !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{d.consequences[kind]}</p>
      {error && <ReadFailure error={error} />}
      <SelectField
        id="source"
        label={isPci ? t.parts.usb.device : d.directory}
        value={source}
        options={[{ value: "", label: d.choose }, ...options]}
        onChange={(next) =>
          set(
            next.includes(":")
              ? { host: next, mapping: undefined }
              : { host: undefined, [mappingKey]: next || undefined },
          )
        }
        hint={obstacle ?? (others ? d.usedBy(others) : mappings.data?.length === 0 && d.noMappings)}
        error={errors[key]}
      />
      {isPci ? (
        <>
          {(Boolean(mapping?.mdev) || Boolean(choice?.first.mdev) || values.mdev !== undefined) && (
            <Field
              id="mdev"
              label={d.mediatedType}
              value={values.mdev ?? ""}
              onChange={(mdev) => set({ mdev })}
            />
          )}
          {(isQ35 || values.pcie === "1") && flag("pcie")}
          {flag("x-vga")}
          {flag("rombar", true)}
        </>
      ) : (
        <>
          {source !== "" && <p className="kv-quiet">{d.mount(source)}</p>}
          <SelectField
            id="cache"
            label={d.cache}
            value={values.cache ?? "auto"}
            options={plain(["auto", "always", "metadata", "never"])}
            onChange={(cache) => set({ cache: cache === "auto" ? undefined : cache })}
          />
          {flag("expose-xattr")}
          {flag("expose-acl")}
          {flag("direct-io")}
        </>
      )}
    </Dialog>
  );
}
