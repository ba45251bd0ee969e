/** Leads a Windows VM from SATA to virtio, in steps after which it still boots. */

import { useState } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { useFiles, useStorages } from "../api/guest";
import { moveToVirtio } from "../api/imports";
import { storagesFor } from "../hardware/disk";
import { useVmwareText } from "../i18n/vmware";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { filled } from "../shell/values";
import { fileName } from "../storage/model";
import type { Guest } from "../tree/model";

interface Props {
  guest: Guest;
  step: "prepare" | "switch";
}

export function VirtioGuide({ guest, step }: Props) {
  const { virtio } = useVmwareText();
  const [opened, setOpened] = useState<Props["step"]>();
  return (
    <>
      <Alert
        isInline
        variant="info"
        component="p"
        title={virtio[step].hint}
        actionLinks={
          <Button variant="link" isInline onClick={() => setOpened(step)}>
            {virtio[step].title}
          </Button>
        }
      />
      {opened === "prepare" && <PrepareDialog guest={guest} onClose={() => setOpened(undefined)} />}
      {opened === "switch" && <SwitchDialog guest={guest} onClose={() => setOpened(undefined)} />}
    </>
  );
}

type DialogProps = Pick<Props, "guest"> & { onClose: () => void };

function PrepareDialog({ guest: { node, vmid }, onClose }: DialogProps) {
  const { virtio } = useVmwareText();
  const storages = storagesFor(useStorages(node).data, "iso").map(({ storage }) => storage);
  const images = useFiles(node, storages, "iso").images.map(({ volid }) => volid);
  const options = [
    { value: "", label: virtio.noIso },
    ...images.map((value) => ({ value, label: fileName(value) })),
  ];
  return (
    <FormDialog
      title={virtio.prepare.title}
      submit={virtio.prepare.submit}
      initial={{ iso: images.find((volid) => /virtio/i.test(fileName(volid))) ?? "" }}
      fields={() => [{ name: "iso", label: virtio.iso, kind: "select", options, hint: virtio.isoHint }]}
      save={(values) => moveToVirtio(node, vmid, { step: "prepare", ...filled(values) })}
      onClose={onClose}
    >
      <p>{virtio.prepare.text}</p>
    </FormDialog>
  );
}

function SwitchDialog({ guest: { node, vmid }, onClose }: DialogProps) {
  const { virtio } = useVmwareText();
  return (
    <ConfirmDialog
      title={virtio.switch.title}
      text={`${virtio.switch.text} ${virtio.wayBack(vmid)}`}
      submit={virtio.switch.submit}
      run={() => moveToVirtio(node, vmid, { step: "switch" })}
      onClose={onClose}
    />
  );
}
