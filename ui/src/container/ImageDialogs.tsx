/** The dialogs that give a container a newer OCI image, and take that back. */

import { revertImage, updateImage } from "../api/containers";
import { useFiles, useStorages } from "../api/guest";
import { storagesFor } from "../hardware/disk";
import { useContainerText } from "../i18n/containers";
import { plain } from "../shell/fields";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { useTaskFocus } from "../tasks/focus";
import type { Guest } from "../tree/model";
import { isImage } from "./model";

interface Props {
  guest: Guest;
  onClose: () => void;
}

export function UpdateImageDialog({ guest, hasPrevious, onClose }: Props & { hasPrevious: boolean }) {
  const { image: c, pull } = useContainerText();
  const { follow } = useTaskFocus();
  const storages = storagesFor(useStorages(guest.node).data, "vztmpl").map(({ storage }) => storage);
  const { images } = useFiles(guest.node, storages, "vztmpl");
  // No image is proposed, because that of another application would run on this container's data.
  const options = plain(["", ...images.map(({ volid }) => volid).filter(isImage)]);
  return (
    <FormDialog
      title={c.update}
      submit={c.update}
      initial={{ prune: "0" }}
      fields={() => [
        { name: "ostemplate", label: pull.image, kind: "select", options, hint: c.hint, isRequired: true },
        hasPrevious && { name: "prune", label: c.prune, kind: "check" },
      ]}
      save={async (values) => follow(await updateImage(guest.node, guest.vmid, values))}
      onClose={onClose}
    >
      <p>{c.updateText}</p>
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
