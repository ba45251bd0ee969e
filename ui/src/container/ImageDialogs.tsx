/** The dialogs that give a container a newer OCI image, and take that back. */

import { useEffect, useRef, useState } from "react";
import { ApiError, call } from "../api/client";
import { revertImage, succeeds, updateImage, useRunningImage } from "../api/containers";
import { useFiles, useStorages } from "../api/guest";
import { useGuestStatus } from "../api/live";
import { nodePath } from "../api/paths";
import { storagesFor } from "../hardware/disk";
import { useContainerText } from "../i18n/containers";
import { Dialog } from "../shell/Dialog";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { goTo } from "../shell/route";
import type { Values } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import type { Guest } from "../tree/model";
import { imageName, isArchive } from "./application";
import { isImage } from "./model";

interface Props {
  guest: Guest;
  onClose: () => void;
}

/** Each change of the image gives the container another root volume. */
const rootOf = async ({ node, vmid }: Guest) =>
  (await call("GET", `${nodePath(node)}/lxc/${vmid}/config`)).rootfs;

export function UpdateImageDialog({ guest, hasPrevious, onClose }: Props & { hasPrevious: boolean }) {
  const { image: c, pull } = useContainerText();
  const { follow } = useTaskFocus();
  const storages = storagesFor(useStorages(guest.node).data, "vztmpl").map(({ storage }) => storage);
  const { images } = useFiles(guest.node, storages, "vztmpl");
  const status = useGuestStatus(guest, true).data;
  // Only its own name is proposed, because another application would run on this container's data.
  const ostemplate = useRunningImage(guest, status?.pid ?? status?.["kvorum-crashed"]).data?.reference ?? "";
  const isOpen = useRef(true);
  const staysOpen = useRef(false);
  const [isUpToDate, setUpToDate] = useState(false);
  useEffect(() => {
    isOpen.current = true;
    return () => void (isOpen.current = false);
  }, []);
  const save = async (values: Values) => {
    const name = imageName(values.ostemplate);
    const source: Values = isArchive(name) ? { ostemplate: name } : { ostemplate: name, pull: "1" };
    const before = await rootOf(guest);
    const upid = await updateImage(guest.node, guest.vmid, { ...values, ...source });
    try {
      if (!(await succeeds(guest.node, upid, () => isOpen.current))) return;
    } catch (error) {
      // The container has the new image, and its summary offers the way back.
      if (!(error instanceof ApiError && error.coded?.code === "image-failed")) throw error;
      goTo({ view: "guest", vmid: guest.vmid });
    }
    staysOpen.current = (await rootOf(guest).catch(() => undefined)) === before;
    if (staysOpen.current) setUpToDate(true);
    else follow(upid);
  };
  if (isUpToDate)
    return (
      <Dialog title={c.upToDate} attempt={{ failure: undefined, working: false }} onClose={onClose}>
        <p>{c.upToDateText}</p>
      </Dialog>
    );
  return (
    <FormDialog
      title={c.update}
      submit={c.update}
      initial={{ ostemplate, prune: "0" }}
      fields={() => [
        { name: "ostemplate", label: pull.image, list: "image-archives", hint: c.hint, isRequired: true },
        hasPrevious && { name: "prune", label: c.prune, kind: "check" },
      ]}
      save={save}
      onClose={() => staysOpen.current || onClose()}
    >
      <p>{c.updateText}</p>
      <datalist id="image-archives">
        {images.map(({ volid }) => isImage(volid) && <option key={volid} value={volid} />)}
      </datalist>
    </FormDialog>
  );
}

export function RevertImageDialog({ guest, volume, onClose }: Props & { volume: string }) {
  const { image: c } = useContainerText();
  const { follow } = useTaskFocus();
  return (
    <ConfirmDialog
      title={c.revertTitle}
      text={c.revertText}
      submit={c.revert}
      run={async () => follow(await revertImage(guest.node, guest.vmid, volume))}
      onClose={onClose}
    />
  );
}
