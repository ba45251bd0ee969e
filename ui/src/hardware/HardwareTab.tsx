/** A guest's hardware: each device with its pending changes and its actions. */

import { useState } from "react";
import { DropdownItem } from "@patternfly/react-core";
import { usePending, type PendingRow } from "../api/guest";
import { useMappings } from "../api/mappings";
import { useSession } from "../api/session";
import { rightFor, type Refusal } from "../guest/refusal";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { Menu } from "../shell/Menu";
import { Act, Panel } from "../shell/parts";
import type { Guest } from "../tree/model";
import { virtioStep } from "../vmware/model";
import { VirtioGuide } from "../vmware/VirtioGuide";
import { describe, nameOf } from "./describe";
import { DeviceDialog, type DeviceRequest } from "./DeviceDialog";
import { DeviceTable, REMOVABLE_KINDS } from "./DeviceTable";
import { HostDeviceDialog, type HostDeviceKind } from "./HostDeviceDialog";
import { MakeDialog, type SpecialKind } from "./MakeDialog";
import {
  hasCloudInit,
  hasDialog,
  isMovable,
  devicesOf,
  nextSettingsOf,
  usedKeysOf,
  type DeviceKind,
  type Device,
} from "./model";
import { MoveDialog } from "./MoveDialog";
import { UsbDialog } from "./UsbDialog";

const COMMON_KINDS: readonly DeviceKind[] = ["disk", "cd", "nic", "serial"];
const HOST_KINDS: readonly HostDeviceKind[] = ["hostpci", "virtiofs"];
const hostKindOf = (key: string) => HOST_KINDS.find((kind) => key.startsWith(kind));
/** The devices that a guest can have only once, each with the key of its setting. */
const SINGLE_DEVICES: readonly (readonly [SpecialKind, string])[] = [
  ["efi", "efidisk0"],
  ["tpm", "tpmstate0"],
  ["rng", "rng0"],
];

export default function HardwareTab({ guest, refusal }: { guest: Guest; refusal: Refusal }) {
  const t = useText();
  const pending = usePending(guest);
  const [request, setRequest] = useState<DeviceRequest>();
  const [specialKind, setSpecialKind] = useState<SpecialKind>();
  const [addsUsb, setAddsUsb] = useState(false);
  const [hostDevice, setHostDevice] = useState<{ kind: HostDeviceKind; editedKey?: string }>();
  const [move, setMove] = useState<{ disk: string; toGuest: boolean }>();
  if (pending.data === undefined) return <Loading error={pending.error} />;
  const rows: PendingRow[] = pending.data;
  const readOnly = guest.state === "template";
  const step = readOnly || refusal("VM.Config.Disk") ? undefined : virtioStep(nextSettingsOf(rows));
  const usedKeys = usedKeysOf(rows);
  const specialKinds: SpecialKind[] = [
    "import",
    ...SINGLE_DEVICES.filter(([, key]) => !usedKeys.includes(key)).map(([kind]) => kind),
  ];
  if (!hasCloudInit(rows)) specialKinds.push("cloudinit");
  return (
    <Panel
      title={t.tab.hardware}
      aside={
        !readOnly && (
          <AddMenu
            refusal={refusal}
            specialKinds={specialKinds}
            onAdd={(kind) => setRequest({ action: "add", kind })}
            onAddSpecial={setSpecialKind}
            onAddUsb={() => setAddsUsb(true)}
            onAddHostDevice={(kind) => setHostDevice({ kind })}
          />
        )
      }
    >
      {step && <VirtioGuide guest={guest} step={step} />}
      <DeviceTable
        guest={guest}
        rows={rows}
        devices={devicesOf(rows)}
        nameOf={(device) => nameOf(device, t)}
        describe={({ kind, key }, settings) => describe(kind, key, settings, t)}
        refusedFor={({ kind }) => refusal(rightFor(kind))}
        actions={(device, label, refused) => (
          <DeviceMenu
            device={device}
            refused={refused}
            label={label}
            onRequest={(next) => {
              const kind = next.action === "edit" ? hostKindOf(device.key) : undefined;
              if (kind) setHostDevice({ kind, editedKey: device.key });
              else setRequest(next);
            }}
            onMove={(toGuest) => setMove({ disk: device.key, toGuest })}
          />
        )}
      />
      {specialKind && (
        <MakeDialog guest={guest} rows={rows} kind={specialKind} onClose={() => setSpecialKind(undefined)} />
      )}
      {addsUsb && <UsbDialog guest={guest} rows={rows} onClose={() => setAddsUsb(false)} />}
      {hostDevice && (
        <HostDeviceDialog
          guest={guest}
          rows={rows}
          {...hostDevice}
          onClose={() => setHostDevice(undefined)}
        />
      )}
      {move && <MoveDialog guest={guest} {...move} onClose={() => setMove(undefined)} />}
      {request && (
        <DeviceDialog guest={guest} rows={rows} request={request} onClose={() => setRequest(undefined)} />
      )}
    </Panel>
  );
}

interface DeviceMenuProps {
  device: Device;
  refused: string | undefined;
  label: string;
  onRequest: (request: DeviceRequest) => void;
  onMove: (toGuest: boolean) => void;
}

function DeviceMenu({ device, refused, label, onRequest, onMove }: DeviceMenuProps) {
  const t = useText();
  const { kind, next } = device;
  if (next === undefined) return null;
  const items: [DeviceRequest["action"], string][] = [];
  const isEditable = hasDialog(kind) || hostKindOf(device.key) !== undefined;
  if (isEditable) items.push(["edit", t.hardware.edit]);
  if (/\bpre-enrolled-keys=1/.test(next[device.key] ?? "")) items.push(["enroll", t.parts.enroll]);
  if (kind === "disk") items.push(["grow", t.hardware.grow], ["remove", t.hardware.detach]);
  else if (kind === "unused") items.push(["attach", t.hardware.attach], ["remove", t.hardware.destroy]);
  else if (REMOVABLE_KINDS.has(kind)) items.push(["remove", t.hardware.remove]);
  return (
    <>
      {isEditable && (
        <Act
          name={t.hardware.edit}
          label={t.options.editOf(label)}
          refused={refused}
          onClick={() => onRequest({ action: "edit", kind, device })}
        />
      )}{" "}
      <Menu look="dots" label={t.guest.actionsOf(label)} isDisabled={refused !== undefined}>
        {items.map(([action, text]) => (
          <DropdownItem
            key={action}
            onClick={() => onRequest({ action, kind, device })}
            isDanger={action === "remove" && kind === "unused"}
          >
            {text}
          </DropdownItem>
        ))}
        {(isMovable(device) || kind === "unused") && (
          <DropdownItem onClick={() => onMove(false)}>{t.parts.move}</DropdownItem>
        )}
        {(kind === "disk" || kind === "unused") && (
          <DropdownItem onClick={() => onMove(true)}>{t.parts.give}</DropdownItem>
        )}
      </Menu>
    </>
  );
}

interface AddMenuProps {
  refusal: Refusal;
  specialKinds: readonly SpecialKind[];
  onAdd: (kind: DeviceKind) => void;
  onAddSpecial: (kind: SpecialKind) => void;
  onAddUsb: () => void;
  onAddHostDevice: (kind: HostDeviceKind) => void;
}

function AddMenu({ refusal, specialKinds, onAdd, onAddSpecial, onAddUsb, onAddHostDevice }: AddMenuProps) {
  const t = useText();
  const session = useSession();
  const isRoot = session.state === "in" && session.user === "root@pam";
  const usbMappings = useMappings("usb", !isRoot).data ?? [];
  const mayAddUsb = isRoot || usbMappings.length > 0;
  const isRefused = (kind: DeviceKind) => refusal(rightFor(kind)) !== undefined;
  const isSpecialRefused = (kind: SpecialKind) =>
    isRefused(kind === "import" || kind === "cloudinit" ? "disk" : "other");
  return (
    <Menu
      label={t.hardware.add}
      isDisabled={COMMON_KINDS.every(isRefused) && specialKinds.every(isSpecialRefused)}
    >
      {COMMON_KINDS.map((kind) => (
        <DropdownItem key={kind} isDisabled={isRefused(kind)} onClick={() => onAdd(kind)}>
          {t.hardware.kinds[kind]}
        </DropdownItem>
      ))}
      <DropdownItem
        isDisabled={!mayAddUsb || isRefused("other")}
        description={mayAddUsb ? undefined : t.parts.usb.rootOnly}
        onClick={onAddUsb}
      >
        {t.hardware.others.usb}
      </DropdownItem>
      {HOST_KINDS.map((kind) => (
        <DropdownItem key={kind} isDisabled={isRefused("other")} onClick={() => onAddHostDevice(kind)}>
          {t.hardware.others[kind]}
        </DropdownItem>
      ))}
      {specialKinds.map((kind) => (
        <DropdownItem key={kind} isDisabled={isSpecialRefused(kind)} onClick={() => onAddSpecial(kind)}>
          {t.parts.kinds[kind]}
        </DropdownItem>
      ))}
    </Menu>
  );
}
