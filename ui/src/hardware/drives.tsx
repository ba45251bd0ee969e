/** The fields of disks and CD drives, for the hardware's dialogs and the wizard. */

import { useEffect, useState } from "react";
import { useFiles, useStorages, useVolumes } from "../api/guest";
import { useLanguage } from "../i18n/text";
import { bytes } from "../i18n/units";
import { CheckField, plain, SelectField, type Option } from "../shell/fields";
import { Field } from "../shell/form";
import { fileName } from "../storage/model";
import { useDefaultFormat } from "./defaultFormat";
import { isDiskImage, storagesFor, type DiskForm } from "./disk";
import { IsoUpload } from "./IsoUpload";

export const BUSES: readonly Option[] = [
  { value: "scsi", label: "SCSI" },
  { value: "virtio", label: "VirtIO Block" },
  { value: "sata", label: "SATA" },
  { value: "ide", label: "IDE" },
];
const CACHES = ["none", "writeback", "writethrough", "directsync", "unsafe"];
export const FORMATS = ["qcow2", "raw", "vmdk"];

interface DiskProps {
  node: string;
  disk: DiskForm;
  onChange: (disk: DiskForm) => void;
  isNew: boolean;
  offersThread: boolean;
  error?: string | undefined;
  /** A prefix for the ids of the fields, if there are several disks. */
  prefix?: string;
}

export function DiskFields({ node, disk, onChange, isNew, offersThread, error, prefix = "" }: DiskProps) {
  const { t } = useLanguage();
  const storages = useStorages(node).data;
  const { formatOn, isKnown } = useDefaultFormat(node);
  const set = (options: Record<string, string | undefined>) =>
    onChange({ ...disk, options: { ...disk.options, ...options } });
  const selectStorage = (storage: string) => onChange({ ...disk, storage, format: formatOn(storage) });
  const defaultStorage =
    isNew && isKnown && disk.storage === "" ? storagesFor(storages, "images")[0]?.storage : undefined;
  useEffect(() => {
    if (defaultStorage !== undefined) selectStorage(defaultStorage);
  });
  return (
    <>
      {isNew && isKnown && (
        <>
          <StorageField
            id={`${prefix}storage`}
            node={node}
            content="images"
            value={disk.storage}
            onChange={selectStorage}
          />
          <div className="kv-pair">
            {!disk.image && (
              <Field
                id={`${prefix}gib`}
                label={t.hardware.gib}
                holds="GiB"
                value={disk.gib}
                onChange={(gib) => onChange({ ...disk, gib })}
                error={error}
              />
            )}
            <SelectField
              id={`${prefix}format`}
              label={t.hardware.format}
              value={disk.format}
              options={[{ value: "", label: t.hardware.storagesOwn }, ...plain(FORMATS)]}
              onChange={(format) => onChange({ ...disk, format })}
              error={disk.image ? error : undefined}
            />
          </div>
        </>
      )}
      <SelectField
        id={`${prefix}cache`}
        label={t.hardware.cache}
        value={disk.options.cache ?? ""}
        options={[{ value: "", label: `none (${t.hardware.standard})` }, ...plain(CACHES.slice(1))]}
        onChange={(cache) => set({ cache: cache === "" ? undefined : cache })}
        error={isNew ? undefined : error}
      />
      <CheckField
        id={`${prefix}discard`}
        label={t.hardware.discard}
        description={t.hardware.discardText}
        checked={disk.options.discard === "on"}
        onChange={(on) => set({ discard: on ? "on" : isNew ? "ignore" : undefined })}
      />
      {offersThread && (
        <CheckField
          id={`${prefix}iothread`}
          label={t.hardware.iothread}
          description={t.hardware.iothreadText}
          checked={/^(1|on|yes|true)$/i.test(disk.options.iothread ?? "")}
          onChange={(on) => set({ iothread: on ? "1" : undefined })}
        />
      )}
      <CheckField
        id={`${prefix}ssd`}
        label={t.hardware.ssd}
        checked={disk.options.ssd === "1"}
        onChange={(on) => set({ ssd: on ? "1" : undefined })}
      />
      <CheckField
        id={`${prefix}nobackup`}
        label={t.hardware.noBackup}
        checked={disk.options.backup === "0"}
        onChange={(on) => set({ backup: on ? "0" : undefined })}
      />
      {!isNew && (
        <div className="kv-pair">
          <Field
            id={`${prefix}mbps_rd`}
            label={t.hardware.readLimit}
            holds="MB/s"
            value={disk.options.mbps_rd ?? ""}
            onChange={(text) => set({ mbps_rd: text })}
          />
          <Field
            id={`${prefix}mbps_wr`}
            label={t.hardware.writeLimit}
            holds="MB/s"
            value={disk.options.mbps_wr ?? ""}
            onChange={(text) => set({ mbps_wr: text })}
          />
        </div>
      )}
    </>
  );
}

interface StorageProps {
  id?: string;
  node: string;
  content: string;
  value: string;
  onChange: (storage: string) => void;
  emptyLabel?: string;
  label?: string | undefined;
  hint?: string | undefined;
  error?: string | undefined;
}

/** Selects a storage of the node that accepts this content. Shows the free space of each. */
export function StorageField({
  id,
  node,
  content,
  value,
  onChange,
  emptyLabel,
  label,
  hint,
  error,
}: StorageProps) {
  const { t, language } = useLanguage();
  const storages = useStorages(node);
  const rows = storagesFor(storages.data, content);
  const options = rows.map(({ storage, avail }) => ({
    value: storage,
    label: avail === undefined ? storage : t.hardware.withRoom(storage, bytes(avail, language)),
  }));
  return (
    <SelectField
      id={id ?? `storage-${content}`}
      label={label ?? t.hardware.storage}
      hint={hint}
      value={value}
      options={[{ value: "", label: emptyLabel ?? t.hardware.choose }, ...options]}
      onChange={onChange}
      error={
        error ??
        storages.error?.message ??
        (storages.data && rows.length === 0 ? t.hardware.noStorage(node) : undefined)
      }
    />
  );
}

/** Returns the value of a CD drive that holds this volume. An empty `volume` means no CD. */
export function cdValue(volume: string): string {
  return `${volume === "" ? "none" : volume},media=cdrom`;
}

interface CdProps {
  node: string;
  /** A prefix for the ids of the fields, if there are several. */
  prefix?: string;
  label?: string;
  hint?: string;
  cd: string;
  onChange: (cd: string) => void;
  error?: string | undefined;
}

/** Selects an ISO image from any storage of the node, and offers to upload one. */
export function CdFields({ node, prefix = "", label, hint, cd, onChange, error }: CdProps) {
  const { t, language } = useLanguage();
  const listed = useStorages(node);
  const storages = storagesFor(listed.data, "iso").map(({ storage }) => storage);
  const { images, failure } = useFiles(node, storages, "iso");
  const options = images.map(({ volid, size }) => ({
    value: volid,
    label: [fileName(volid), bytes(size, language), storages.length > 1 && volid.split(":")[0]]
      .filter(Boolean)
      .join(", "),
  }));
  return (
    <div>
      <SelectField
        id={`${prefix}image`}
        label={label ?? t.hardware.image}
        hint={hint}
        value={cd}
        options={[{ value: "", label: t.hardware.emptyDrive }, ...options]}
        onChange={onChange}
        error={error ?? listed.error?.message ?? failure}
      />
      <IsoUpload node={node} storages={storages} images={images} onStored={onChange} />
    </div>
  );
}

interface ImportProps {
  node: string;
  /** A prefix for the ids of the fields, if there are several. */
  prefix?: string;
  label?: string;
  /** The label of the option that selects no image. */
  emptyLabel?: string;
  value: string;
  onChange: (volume: string) => void;
  isDisabled?: boolean;
}

/** Selects a disk image to import from the node's storages. */
export function ImportField({
  node,
  prefix = "",
  label,
  emptyLabel,
  value,
  onChange,
  isDisabled,
}: ImportProps) {
  const { t, language } = useLanguage();
  const storages = storagesFor(useStorages(node).data, "import");
  const [storage, setStorage] = useState("");
  const selected = storage === "" ? (storages[0]?.storage ?? "") : storage;
  const images = (useVolumes(node, selected || "local", "import").data ?? []).filter(({ volid }) =>
    isDiskImage(volid),
  );
  return (
    <>
      {storages.length > 1 && (
        <SelectField
          id={`${prefix}import-storage`}
          label={t.parts.importStorage}
          value={selected}
          options={storages.map((row) => ({ value: row.storage, label: row.storage }))}
          onChange={setStorage}
        />
      )}
      <SelectField
        id={`${prefix}import`}
        label={label ?? t.hardware.image}
        value={value}
        isDisabled={isDisabled ?? false}
        options={[
          { value: "", label: emptyLabel ?? (images.length === 0 ? t.parts.noImport : t.hardware.choose) },
          ...images.map(({ volid, size }) => ({
            value: volid,
            label: [volid, bytes(size, language)].filter(Boolean).join(", "),
          })),
        ]}
        onChange={onChange}
      />
    </>
  );
}
