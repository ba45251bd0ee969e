/**
 * Adds a special device: an EFI disk, a TPM, a cloud-init drive, a random number generator, or an imported
 * disk.
 */

import { useState } from "react";
import { setDevices, type PendingRow, type Settings } from "../api/guest";
import { previewSettings } from "../api/previews";
import { freeKey } from "../guest/properties";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { bootDevices, bootOrder } from "../options/model";
import type { Guest } from "../tree/model";
import { useDefaultFormat } from "./defaultFormat";
import { importOptions } from "./disk";
import { BUSES, ImportField, StorageField } from "./drives";
import { nextSettingsOf, usedKeysOf } from "./model";

export type SpecialKind = "import" | "efi" | "tpm" | "cloudinit" | "rng";

interface Props {
  guest: Guest;
  rows: readonly PendingRow[];
  kind: SpecialKind;
  onClose: () => void;
}

export function MakeDialog({ guest, rows, kind, onClose }: Props) {
  const t = useText();
  const { follow } = useTaskFocus();
  const settings = nextSettingsOf(rows);
  const usedKeys = usedKeysOf(rows);
  const [storage, setStorage] = useState("");
  const [bus, setBus] = useState(kind === "cloudinit" ? "ide" : "scsi");
  const [enrollKeys, setEnrollKeys] = useState(false);
  const [volume, setVolume] = useState("");
  const [path, setPath] = useState("");
  const [bootFirst, setBootFirst] = useState(false);
  const key = {
    efi: "efidisk0",
    tpm: "tpmstate0",
    rng: "rng0",
    import: freeKey(bus, usedKeys),
    cloudinit: freeKey(bus, usedKeys),
  }[kind];
  const { errors, attempt, ...state } = useAttempt(key, "storage");
  const hasDisk = Object.entries(settings).some(
    ([name, value]) => /^(ide|sata|scsi|virtio)\d+$/.test(name) && !value.includes("media=cdrom"),
  );
  const boot = bootFirst ? { boot: bootOrder([{ key, on: true }, ...bootDevices(settings)]) } : {};
  const source = path.trim() === "" ? volume : path.trim();
  const { formatOn, isKnown } = useDefaultFormat(guest.node);
  const defaultFormat = formatOn(storage);
  const format = defaultFormat === "" ? "" : `,format=${defaultFormat}`;
  const settingsByKind: Record<SpecialKind, () => Settings> = {
    efi: () => ({ [key]: `${storage}:1,efitype=4m${enrollKeys ? ",pre-enrolled-keys=1" : ""}${format}` }),
    tpm: () => ({ [key]: `${storage}:1,version=v2.0` }),
    rng: () => ({ [key]: "source=/dev/urandom" }),
    import: () => ({
      [key]: `${storage}:0,import-from=${source}${format},${importOptions(key, settings.scsihw)}`,
      ...boot,
    }),
    cloudinit: () => ({ [key]: `${storage}:cloudinit` }),
  };
  const ready = kind === "rng" || (isKnown && storage !== "" && (kind !== "import" || source !== ""));
  const submit = () =>
    attempt(async (ask) => {
      ask(await previewSettings(guest, settingsByKind[kind]()));
      const upid = await setDevices(guest, { ...settingsByKind[kind](), digest: settings.digest });
      if (upid) follow(upid);
      onClose();
    });
  return (
    <Dialog
      title={t.hardware.addOf(t.parts.kinds[kind])}
      attempt={state}
      submit={t.hardware.add}
      ready={ready}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.parts.texts[kind]}</p>
      {kind === "efi" && settings.bios !== "ovmf" && <p className="kv-quiet">{t.parts.needsOvmf}</p>}
      {(kind === "import" || kind === "cloudinit") && (
        <SelectField
          id="bus"
          label={t.hardware.bus}
          value={bus}
          options={BUSES}
          onChange={setBus}
          hint={key}
        />
      )}
      {kind === "import" && (
        <>
          <ImportField
            node={guest.node}
            value={volume}
            onChange={setVolume}
            isDisabled={path.trim() !== ""}
          />
          <Field id="path" label={t.parts.path} value={path} onChange={setPath} hint={t.parts.pathHint} />
        </>
      )}
      {kind !== "rng" && (
        <StorageField
          node={guest.node}
          content="images"
          value={storage}
          onChange={setStorage}
          error={errors[key] ?? errors.storage}
        />
      )}
      {kind === "import" && hasDisk && (
        <CheckField
          id="boots"
          label={t.parts.boots}
          description={t.parts.bootsText}
          checked={bootFirst}
          onChange={setBootFirst}
        />
      )}
      {kind === "efi" && (
        <CheckField
          id="keys"
          label={t.parts.keys}
          description={t.parts.keysText}
          checked={enrollKeys}
          onChange={setEnrollKeys}
        />
      )}
    </Dialog>
  );
}
