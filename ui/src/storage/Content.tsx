/** The content of a storage, with buttons to upload, download, restore, import and delete files. */

import { useState, type DragEvent } from "react";
import { Alert, Button, Tooltip } from "@patternfly/react-core";
import type { BackupVolume } from "../api/backup";
import type { VolumeRow } from "../api/guest";
import { isGrantedWithin, useGranted, useRights } from "../api/rights";
import { deleteVolume, useContent } from "../api/storage";
import { useStorageEntries } from "../api/storages";
import { endUpload, repeatUpload, useUploads, type Upload } from "../api/uploads";
import { lastTestText } from "../backup/lastTest";
import { RestoreDialog } from "../backup/RestoreDialog";
import { CatalogueDialog, PullDialog } from "../container/TemplateDialogs";
import { ContainerDialog, Wizard } from "../create/Wizard";
import { ErrorHelp, ReadFailure } from "../errors/Failure";
import { FilesDialog } from "../files/FilesDialog";
import { isDiskImage } from "../hardware/disk";
import { useLanguage, useText } from "../i18n/text";
import { useTimelineText } from "../i18n/timeline";
import { bytes, percent } from "../i18n/units";
import { useVmwareText } from "../i18n/vmware";
import { usePossible } from "../problems/useProblems";
import { Dialog } from "../shell/Dialog";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster, Guest, Storage } from "../tree/model";
import { isVmwareVm } from "../vmware/model";
import { VmsPanel } from "../vmware/VmsPanel";
import { isAppliance } from "./appliance";
import { DownloadDialog } from "./DownloadDialog";
import { ImportDialog } from "./ImportDialog";
import { uploadableTypes, fileName, shownName, sortVolumes } from "./model";
import { RepairDialog } from "./RepairDialog";
import { UploadDialog } from "./UploadDialog";

type DialogState =
  | { action: "upload"; file?: File }
  | { action: "download" | "catalogue" | "pull" | "repair" }
  | { action: "delete" | "restore" | "files" | "import" | "create"; volume: VolumeRow };

interface Props {
  storage: Storage;
  cluster: Cluster;
}

export default function Content(props: Props) {
  const v = useVmwareText();
  const { name, node, resource } = props.storage;
  const content = useContent(node, name);
  const vms = content.data?.filter(isVm) ?? [];
  if (resource.plugintype === "esxi")
    return (
      <VmsPanel {...props} rows={vms}>
        {content.error && <ReadFailure error={content.error} />}
        {content.isPending && <Loading />}
        {content.data?.length === 0 && <p className="kv-quiet">{v.none}</p>}
      </VmsPanel>
    );
  return (
    <>
      {vms.length > 0 && <VmsPanel {...props} rows={vms} />}
      <Files {...props} content={content} />
    </>
  );
}

const isVm = ({ volid, content }: VolumeRow): boolean => content === "import" && isVmwareVm(volid);

function Files({ storage, cluster, content }: Props & { content: ReturnType<typeof useContent> }) {
  const t = useText();
  const { name, node, resource } = storage;
  // A VMX file directly in the storage's folder is listed here too, so that it can be deleted.
  const files = content.data?.filter((row) => !(isVm(row) && fileName(row.volid).includes("/")));
  const hasRight = useRights();
  const path = `/storage/${name}`;
  const contentTypes = uploadableTypes(resource.content ?? "");
  const canUpload = hasRight(path, "Datastore.AllocateTemplate");
  const canPull = canUpload && hasRight(`/nodes/${node}`, "Sys.AccessNetwork");
  const canDownload = canPull || (canUpload && hasRight("/", "Sys.Audit") && hasRight("/", "Sys.Modify"));
  const possible = usePossible(cluster);
  const granted = useGranted().data;
  const canRestore = ["VM.Allocate", "VM.Backup"].some((right) => isGrantedWithin(granted, "/vms", right));
  const canImport = hasRight("/vms/*", "VM.Allocate");
  const [dialog, setDialog] = useState<DialogState>();
  const entry = useStorageEntries().data?.find((each) => each.storage === name);
  const repair = entry?.type === "restic" && !entry["append-only"] && (
    <Act
      name={t.restic.repair}
      refused={hasRight(path, "Datastore.Allocate") ? undefined : t.rights.lacks("Datastore.Allocate")}
      onClick={() => setDialog({ action: "repair" })}
    />
  );
  const { guests } = cluster;
  const close = () => setDialog(undefined);
  const Create = dialog?.action === "create" && dialog.volume.content === "vztmpl" ? ContainerDialog : Wizard;
  const dialogProps = { node, storage: name, contentTypes, onClose: close };
  const onDrop = (event: DragEvent) => {
    const file = event.dataTransfer.files[0];
    if (!canUpload || contentTypes.length === 0 || !file) return;
    event.preventDefault();
    setDialog({ action: "upload", file });
  };
  return (
    <div onDragOver={(event) => event.preventDefault()} onDrop={onDrop}>
      <Panel
        title={t.files.title}
        aside={
          repair ||
          (contentTypes.length > 0 && (
            <span className="kv-actions">
              {contentTypes.includes("vztmpl") && possible.lxc && (
                <>
                  <TransferButton
                    label={t.containers.templates}
                    missingRights={canUpload ? undefined : "Datastore.AllocateTemplate"}
                    onClick={() => setDialog({ action: "catalogue" })}
                  />
                  <TransferButton
                    label={t.containers.pull}
                    missingRights={canPull ? undefined : "Datastore.AllocateTemplate, Sys.AccessNetwork"}
                    onClick={() => setDialog({ action: "pull" })}
                  />
                </>
              )}
              <TransferButton
                label={t.files.download}
                missingRights={canDownload ? undefined : "Datastore.AllocateTemplate, Sys.AccessNetwork"}
                onClick={() => setDialog({ action: "download" })}
              />
              <TransferButton
                label={t.files.upload}
                missingRights={canUpload ? undefined : "Datastore.AllocateTemplate"}
                onClick={() => setDialog({ action: "upload" })}
              />
            </span>
          ))
        }
      >
        <Uploads node={node} storage={name} />
        {content.error && <ReadFailure error={content.error} />}
        {content.isPending && <Loading />}
        {files?.length === 0 && <p className="kv-quiet">{t.files.none}</p>}
        {files && files.length > 0 && (
          <Volumes
            rows={sortVolumes(files)}
            now={content.dataUpdatedAt / 1000}
            guests={guests}
            onRestore={canRestore ? (volume, action) => setDialog({ action, volume }) : undefined}
            onImport={canImport ? (volume) => setDialog({ action: "import", volume }) : undefined}
            onCreate={canImport ? (volume) => setDialog({ action: "create", volume }) : undefined}
            onDelete={
              hasRight(path, "Datastore.Allocate")
                ? (volume) => setDialog({ action: "delete", volume })
                : undefined
            }
          />
        )}
      </Panel>
      {dialog?.action === "upload" && (
        <UploadDialog {...dialogProps} rows={content.data ?? []} dropped={dialog.file} />
      )}
      {dialog?.action === "repair" && <RepairDialog node={node} storage={name} onClose={close} />}
      {dialog?.action === "download" && <DownloadDialog {...dialogProps} />}
      {dialog?.action === "catalogue" && <CatalogueDialog {...dialogProps} />}
      {dialog?.action === "pull" && <PullDialog {...dialogProps} />}
      {dialog?.action === "restore" && (
        <RestoreDialog row={{ ...dialog.volume, node }} guests={guests} onClose={close} />
      )}
      {dialog?.action === "files" && (
        <FilesDialog
          node={node}
          source={{ volume: dialog.volume.volid }}
          time={dialog.volume.ctime ?? 0}
          onClose={close}
        />
      )}
      {dialog?.action === "import" && (
        <ImportDialog node={node} storage={name} volid={dialog.volume.volid} onClose={close} />
      )}
      {dialog?.action === "create" && (
        <Create cluster={cluster} node={node} source={dialog.volume.volid} onClose={close} />
      )}
      {dialog?.action === "delete" && (
        <DeleteDialog node={node} storage={name} volume={dialog.volume} onClose={close} />
      )}
    </div>
  );
}

function TransferButton({
  label,
  missingRights,
  onClick,
}: {
  label: string;
  missingRights: string | undefined;
  onClick: () => void;
}) {
  const t = useText();
  const button = (
    <Button size="sm" variant="secondary" isAriaDisabled={missingRights !== undefined} onClick={onClick}>
      {label}
    </Button>
  );
  return missingRights === undefined ? (
    button
  ) : (
    <Tooltip content={t.rights.lacks(missingRights)}>{button}</Tooltip>
  );
}

/** The uploads to this storage that are in progress or have failed. */
function Uploads({ node, storage }: { node: string; storage: string }) {
  const uploads = useUploads().filter((entry) => entry.node === node && entry.storage === storage);
  return uploads.map((upload) => <UploadProgress key={upload.id} upload={upload} />);
}

function UploadProgress({ upload }: { upload: Upload }) {
  const { t, language } = useLanguage();
  const { id, name, share, failure } = upload;
  if (failure !== undefined) {
    return (
      <Alert
        isInline
        variant="danger"
        role="alert"
        title={t.files.failed(name)}
        actionLinks={
          <>
            <Button variant="link" isInline onClick={() => repeatUpload(id)}>
              {t.files.repeat}
            </Button>
            <Button variant="link" isInline onClick={() => endUpload(id)}>
              {t.close}
            </Button>
          </>
        }
      >
        {failure.message}
        <ErrorHelp error={failure} />
      </Alert>
    );
  }
  return (
    <div className="kv-sending">
      <span>{t.files.sending(name)}</span>
      <progress max={1} value={share} aria-label={t.files.sending(name)} />
      <span className="kv-percent">{percent(share, language)}</span>
      <Button size="sm" variant="secondary" aria-label={t.files.stop(name)} onClick={() => endUpload(id)}>
        {t.files.stopWord}
      </Button>
    </div>
  );
}

interface VolumesProps {
  rows: readonly VolumeRow[];
  /** In Unix seconds. */
  now: number;
  guests: readonly Guest[];
  onRestore: ((volume: VolumeRow, action: "restore" | "files") => void) | undefined;
  onImport: ((volume: VolumeRow) => void) | undefined;
  onCreate: ((volume: VolumeRow) => void) | undefined;
  onDelete: ((volume: VolumeRow) => void) | undefined;
}

function Volumes({ rows, now, guests, onRestore, onImport, onCreate, onDelete }: VolumesProps) {
  const { t, language } = useLanguage();
  const browse = useTimelineText().actions.files;
  const types = t.files.types as Readonly<Record<string, string>>;
  return (
    <SortedTable
      rows={rows}
      columns={[
        [t.column.name, shownName],
        [wide(t.files.type), ({ content = "" }) => types[content] ?? content],
        [t.files.size, ({ size }) => size],
        [wide(t.files.date), ({ ctime }) => ctime],
      ]}
      keywords={(row: BackupVolume) => row.notes ?? ""}
    >
      {(shown) =>
        shown.map((row) => {
          const { volid, content = "", size, ctime, vmid } = row;
          const owner =
            content === "images" || content === "rootdir"
              ? guests.find((guest) => guest.vmid === vmid)
              : undefined;
          return (
            <tr key={volid}>
              <th scope="row" className="kv-file-name">
                {shownName(row)}
                {content === "backup" && <BackupDetails row={row} now={now} />}
              </th>
              <td className="kv-wide">{types[content] ?? content}</td>
              <td>{size !== undefined && bytes(size, language)}</td>
              <td className="kv-wide">
                {ctime ? new Date(ctime * 1000).toLocaleDateString(language, { dateStyle: "medium" }) : ""}
              </td>
              <td className="kv-acts">
                <span>
                  {content === "backup" && onRestore && (
                    <Button
                      variant="link"
                      isInline
                      aria-label={t.files.restoreOf(fileName(volid))}
                      onClick={() => onRestore(row, "restore")}
                    >
                      {t.backup.restore}
                    </Button>
                  )}
                  {content === "backup" && onRestore && (
                    <Act
                      name={browse}
                      label={`${browse}: ${fileName(volid)}`}
                      onClick={() => onRestore(row, "files")}
                    />
                  )}
                  {isAppliance(volid) && onImport && (
                    <Button
                      variant="link"
                      isInline
                      aria-label={t.files.importOf(fileName(volid))}
                      onClick={() => onImport(row)}
                    >
                      {t.files.import}
                    </Button>
                  )}
                  {(content === "iso" || isDiskImage(volid)) && onCreate && (
                    <Act
                      name={t.wizard.open}
                      label={t.files.createFrom(fileName(volid))}
                      onClick={() => onCreate(row)}
                    />
                  )}
                  {content === "vztmpl" && onCreate && (
                    <Act
                      name={t.containers.create}
                      label={t.containers.createFrom(fileName(volid))}
                      onClick={() => onCreate(row)}
                    />
                  )}
                  {owner !== undefined ? (
                    <span
                      className="kv-quiet"
                      title={owner.type === "qemu" ? t.files.ofGuest(owner.vmid) : undefined}
                    >
                      {t.guestTypes[owner.type]} {owner.vmid}
                    </span>
                  ) : (
                    onDelete &&
                    !row.protected && (
                      <Button
                        variant="link"
                        isInline
                        aria-label={t.files.deleteOf(fileName(volid))}
                        onClick={() => onDelete(row)}
                      >
                        {t.files.deleteWord}
                      </Button>
                    )
                  )}
                </span>
              </td>
            </tr>
          );
        })
      }
    </SortedTable>
  );
}

/** A backup's notes, its protection, and its last restore test. */
function BackupDetails({ row, now }: { row: BackupVolume; now: number }) {
  const t = useText();
  const details = [
    row.earlier ? t.backup.earlier : "",
    row.notes,
    row.protected ? t.backup.kept : "",
    lastTestText(t, row, now),
  ];
  const look = row.verification?.state === "failed" ? "kv-bad" : "kv-quiet";
  return <div className={`${look} kv-notes`}>{details.filter(Boolean).join(" · ")}</div>;
}

interface DeleteProps {
  node: string;
  storage: string;
  volume: VolumeRow;
  onClose: () => void;
}

function DeleteDialog({ node, storage, volume, onClose }: DeleteProps) {
  const t = useText();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const submit = () =>
    attempt(async () => {
      follow(await deleteVolume(node, storage, volume.volid));
      onClose();
    });
  return (
    <Dialog
      title={t.files.deleteAsk(fileName(volume.volid))}
      affects={{ type: "volume", id: volume.volid, node }}
      attempt={{ failure, working }}
      submit={t.files.deleteWord}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.files.deleteText}</p>
    </Dialog>
  );
}
