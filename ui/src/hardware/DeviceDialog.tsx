/** The dialogs that add or edit each kind of device, and those that enlarge, attach, detach or remove one. */

import { useState, type ReactNode } from "react";
import {
  growDisk,
  setDevices,
  setOptions,
  useFormerDrive,
  useStorages,
  type PendingRow,
  type Settings,
} from "../api/guest";
import { previewSettings } from "../api/previews";
import { Edited } from "../guest/Edited";
import { freeKey, readProperties } from "../guest/properties";
import { useLanguage, useText } from "../i18n/text";
import { bytes } from "../i18n/units";
import { Dialog } from "../shell/Dialog";
import { SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import type { Guest } from "../tree/model";
import { driveFile } from "./describe";
import { EnrollDialog } from "./EnrollDialog";
import {
  canHaveThread,
  diskValue,
  DEFAULT_DISK,
  GIB,
  readDisk,
  sizeInBytes,
  withoutThread,
  type DiskForm,
} from "./disk";
import { BUSES, CdFields, cdValue, DiskFields } from "./drives";
import {
  CpuFields,
  cpuSettings,
  MemoryFields,
  memorySettings,
  NicFields,
  DEFAULT_NIC,
  ChoiceField,
} from "./fields";
import { printNic, readNic } from "../guest/properties";
import { nextSettingsOf, usedKeysOf, type DeviceKind, type Device, type Values } from "./model";

/** The dialog to open, for an existing device or a new one. */
export type DeviceRequest =
  | { action: "add"; kind: DeviceKind }
  | { action: "edit" | "grow" | "attach" | "remove" | "enroll"; kind: DeviceKind; device: Device };

interface Props {
  guest: Guest;
  rows: readonly PendingRow[];
  request: DeviceRequest;
  onClose: () => void;
}

export function DeviceDialog({ guest, rows, request, onClose }: Props) {
  const { kind } = request;
  const nextSettings = nextSettingsOf(rows);
  const usedKeys = usedKeysOf(rows);
  const common = { guest, config: nextSettings, onClose };
  if (request.action === "remove") return <RemoveDialog {...common} device={request.device} />;
  if (request.action === "enroll") return <EnrollDialog guest={guest} onClose={onClose} />;
  if (request.action === "grow") return <GrowDialog {...common} disk={request.device.key} />;
  if (request.action === "attach")
    return <AttachDialog {...common} device={request.device} usedKeys={usedKeys} />;
  const device = request.action === "edit" ? request.device : undefined;
  if (kind === "disk") return <DiskDialog {...common} device={device} usedKeys={usedKeys} />;
  if (kind === "cd") return <CdDialog {...common} device={device} usedKeys={usedKeys} />;
  if (kind === "nic") return <NicDialog {...common} device={device} usedKeys={usedKeys} />;
  if (kind === "serial") return <SerialDialog {...common} usedKeys={usedKeys} />;
  if (kind === "memory") return <MemoryDialog {...common} settings={nextSettings} />;
  if (kind === "cpu") return <CpuDialog {...common} settings={nextSettings} />;
  return <ChoiceDialog {...common} name={request.kind} settings={nextSettings} />;
}

interface GuestProps {
  guest: Guest;
  /** The guest's settings, with pending changes applied. */
  config: Values;
  onClose: () => void;
}

/**
 * The props of a dialog that changes settings.
 * Set `asTask` if the change creates volumes, so that it runs as a task with a log.
 */
interface FormProps extends GuestProps {
  title: string;
  getChanges: () => Settings;
  asTask?: boolean;
  ready?: boolean;
  fields: string[];
  children: (errors: Readonly<Record<string, string>>) => ReactNode;
}

function SettingsDialog({
  guest,
  config,
  onClose,
  title,
  getChanges,
  asTask = false,
  ready = true,
  fields,
  children,
}: FormProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { errors, attempt, ...state } = useAttempt(...fields);
  const submit = () =>
    attempt(async (ask) => {
      const changes = { ...getChanges(), digest: config.digest };
      ask(await previewSettings(guest, changes));
      if (asTask) {
        const upid = await setDevices(guest, changes);
        if (upid) follow(upid);
      } else if (Object.entries(changes).some(([key, value]) => key !== "digest" && value !== undefined))
        await setOptions(guest, changes);
      onClose();
    });
  return (
    <Dialog
      title={title}
      attempt={state}
      submit={t.hardware.save}
      ready={ready}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {children(errors)}
      <Edited settings={config} names={fields} />
    </Dialog>
  );
}

function DiskDialog({
  guest,
  config,
  onClose,
  device,
  usedKeys,
}: GuestProps & { device: Device | undefined; usedKeys: string[] }) {
  const t = useText();
  const text = device?.next?.[device.key];
  const [bus, setBus] = useState("scsi");
  const [disk, setDisk] = useState(text === undefined ? DEFAULT_DISK : readDisk(text));
  const key = device?.key ?? freeKey(bus, usedKeys);
  const offersThread = canHaveThread(key, config.scsihw);
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={device ? t.hardware.editOf(key) : t.hardware.addOf(t.hardware.kinds.disk)}
      getChanges={() => ({ [key]: diskValue(device || offersThread ? disk : withoutThread(disk)) })}
      asTask={device === undefined}
      ready={device !== undefined || (disk.storage !== "" && disk.gib !== "")}
      fields={[key]}
    >
      {(errors) => (
        <>
          {device === undefined && (
            <SelectField
              id="bus"
              label={t.hardware.bus}
              value={bus}
              options={BUSES}
              onChange={setBus}
              hint={key}
            />
          )}
          <DiskFields
            node={guest.node}
            disk={disk}
            onChange={setDisk}
            offersThread={offersThread}
            isNew={device === undefined}
            error={errors[key]}
          />
        </>
      )}
    </SettingsDialog>
  );
}

function CdDialog({
  guest,
  config,
  onClose,
  device,
  usedKeys,
}: GuestProps & { device: Device | undefined; usedKeys: string[] }) {
  const t = useText();
  const key = device?.key ?? (usedKeys.includes("ide2") ? freeKey("ide", usedKeys) : "ide2");
  const file = driveFile(device?.next?.[key] ?? "none");
  const [cd, setCd] = useState(file === "none" ? "" : file);
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={device ? t.hardware.editOf(key) : t.hardware.addOf(t.hardware.kinds.cd)}
      getChanges={() => ({ [key]: cdValue(cd) })}
      fields={[key]}
    >
      {(errors) => <CdFields node={guest.node} cd={cd} onChange={setCd} error={errors[key]} />}
    </SettingsDialog>
  );
}

function NicDialog({
  guest,
  config,
  onClose,
  device,
  usedKeys,
}: GuestProps & { device: Device | undefined; usedKeys: string[] }) {
  const t = useText();
  const key = device?.key ?? freeKey("net", usedKeys);
  const text = device?.next?.[key];
  const [nic, setNic] = useState(text === undefined ? DEFAULT_NIC : readNic(text));
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={device ? t.hardware.editOf(key) : t.hardware.addOf(t.hardware.kinds.nic)}
      getChanges={() => ({ [key]: printNic(nic) })}
      fields={[key]}
    >
      {(errors) => <NicFields node={guest.node} nic={nic} onChange={setNic} error={errors[key]} />}
    </SettingsDialog>
  );
}

function SerialDialog({ guest, config, onClose, usedKeys }: GuestProps & { usedKeys: string[] }) {
  const t = useText();
  const key = freeKey("serial", usedKeys);
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={t.hardware.addOf(t.hardware.kinds.serial)}
      getChanges={() => ({ [key]: "socket" })}
      fields={[]}
    >
      {() => <p>{t.hardware.serialText(key)}</p>}
    </SettingsDialog>
  );
}

function MemoryDialog({ guest, config, onClose, settings }: GuestProps & { settings: Values }) {
  const t = useText();
  const [memory, setMemory] = useState(settings.memory ?? "512");
  const [balloon, setBalloon] = useState(settings.balloon ?? "");
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={t.hardware.editOf(t.hardware.kinds.memory)}
      getChanges={() => memorySettings(memory, balloon, settings)}
      ready={memory !== ""}
      fields={["memory", "balloon"]}
    >
      {(errors) => (
        <MemoryFields {...{ memory, balloon, errors }} onMemory={setMemory} onBalloon={setBalloon} />
      )}
    </SettingsDialog>
  );
}

function CpuDialog({ guest, config, onClose, settings }: GuestProps & { settings: Values }) {
  const t = useText();
  const [cpu, setCpu] = useState({
    sockets: settings.sockets ?? "1",
    cores: settings.cores ?? "1",
    type: settings.cpu ?? "",
    limit: settings.cpulimit ?? "",
  });
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={t.hardware.editOf(t.hardware.kinds.cpu)}
      getChanges={() => cpuSettings(cpu, settings)}
      fields={["sockets", "cores", "cpu", "cpulimit"]}
    >
      {(errors) => <CpuFields node={guest.node} cpu={cpu} onChange={setCpu} errors={errors} />}
    </SettingsDialog>
  );
}

function ChoiceDialog({
  guest,
  config,
  onClose,
  name,
  settings,
}: GuestProps & { name: DeviceKind; settings: Values }) {
  const t = useText();
  const [value, setValue] = useState(settings[name] ?? "");
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={t.hardware.editOf(t.hardware.kinds[name])}
      getChanges={() => (value === "" ? (name in settings ? { delete: name } : {}) : { [name]: value })}
      fields={[name]}
    >
      {(errors) => (
        <ChoiceField node={guest.node} name={name} value={value} onChange={setValue} error={errors[name]} />
      )}
    </SettingsDialog>
  );
}

export function GrowDialog({ guest, config, onClose, disk }: GuestProps & { disk: string }) {
  const { t, language } = useLanguage();
  const { follow } = useTaskFocus();
  const [gib, setGib] = useState("");
  const { errors, attempt, ...state } = useAttempt("size");
  const isValid = /^\d+(\.\d+)?$/.test(gib) && Number(gib) > 0;
  const setting = readProperties(config[disk] ?? "", "file");
  const size = sizeInBytes(setting.size ?? "");
  const [storage = ""] = (setting.file ?? setting.volume ?? "").split(":");
  const { total, avail } = useStorages(guest.node).data?.find((row) => row.storage === storage) ?? {};
  const submit = () =>
    attempt(async () => {
      follow(await growDisk(guest, disk, `+${gib}G`, config.digest));
      onClose();
    });
  return (
    <Dialog
      title={t.hardware.growOf(disk)}
      attempt={state}
      submit={t.hardware.grow}
      ready={isValid}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {size !== undefined && (
        <p>
          {t.hardware.growFrom(
            bytes(size, language),
            isValid ? bytes(size + Number(gib) * GIB, language) : "…",
          )}
        </p>
      )}
      {total !== undefined && avail !== undefined && (
        <p>{t.hardware.growOn(storage, bytes(avail, language), bytes(total, language))}</p>
      )}
      <Field
        id="size"
        label={t.hardware.growBy}
        holds="GiB"
        value={gib}
        onChange={setGib}
        hint={t.hardware.growText}
        error={errors.size}
      />
      <Edited settings={config} names={[disk]} />
    </Dialog>
  );
}

function AttachDialog({
  guest,
  config,
  onClose,
  device,
  usedKeys,
}: GuestProps & { device: Device; usedKeys: string[] }) {
  const t = useText();
  const { former, isKnown } = useFormerDrive(guest, device.key);
  const [chosenBus, setBus] = useState<string>();
  const [edited, setDisk] = useState<DiskForm>();
  const formerBus = BUSES.find(({ value }) => former?.key.startsWith(value))?.value;
  const bus = chosenBus ?? formerBus ?? "scsi";
  // The former key keeps the disk's name inside the guest, and its place in the backups.
  const key =
    former && bus === formerBus && !usedKeys.includes(former.key) ? former.key : freeKey(bus, usedKeys);
  const offersThread = canHaveThread(key, config.scsihw);
  const disk = edited ?? {
    ...readDisk(device.next?.[device.key] ?? ""),
    options: formerBus ? { ...former?.options } : {},
  };
  return (
    <SettingsDialog
      guest={guest}
      config={config}
      onClose={onClose}
      title={t.hardware.attachOf(device.key)}
      getChanges={() => ({ [key]: diskValue(offersThread ? disk : withoutThread(disk)) })}
      ready={isKnown}
      fields={[key]}
    >
      {(errors) =>
        isKnown && (
          <>
            <SelectField
              id="bus"
              label={t.hardware.bus}
              value={bus}
              options={BUSES}
              onChange={setBus}
              hint={key}
            />
            <DiskFields
              node={guest.node}
              disk={disk}
              onChange={setDisk}
              offersThread={offersThread}
              isNew={false}
              error={errors[key]}
            />
          </>
        )
      }
    </SettingsDialog>
  );
}

export function RemoveDialog({ guest, config, onClose, device }: GuestProps & { device: Device }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const destroys = device.kind === "unused";
  const [title, text, submitLabel] =
    device.kind === "disk"
      ? [t.hardware.detachOf(device.key), t.hardware.detachText, t.hardware.detach]
      : destroys
        ? [
            t.hardware.destroyOf(driveFile(device.next?.[device.key] ?? "")),
            t.hardware.destroyText,
            t.hardware.destroy,
          ]
        : [t.hardware.removeOf(device.key), t.hardware.removeText, t.hardware.remove];
  const submit = () =>
    attempt(async (ask) => {
      ask(await previewSettings(guest, { delete: device.key }));
      const upid = await setDevices(guest, { delete: device.key, digest: config.digest });
      if (destroys && upid) follow(upid);
      onClose();
    });
  return (
    <Dialog
      title={title}
      attempt={{ failure, working }}
      submit={submitLabel}
      danger={destroys}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{text}</p>
      <Edited settings={config} names={[device.key]} />
    </Dialog>
  );
}
