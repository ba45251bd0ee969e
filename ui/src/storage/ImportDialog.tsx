/** Creates a VM from an OVA or OVF file on a storage. */

import { Alert } from "@patternfly/react-core";
import { createGuest, nextId, useStorages } from "../api/guest";
import { useQuery } from "../api/query";
import { useAppliance } from "../api/storage";
import { ONE_LOOK } from "../api/topics";
import { useDefaultFormat } from "../hardware/defaultFormat";
import { storagesFor } from "../hardware/disk";
import { useAdminText } from "../i18n/admin";
import { useLanguage } from "../i18n/text";
import { bytes } from "../i18n/units";
import { useBridgeChoice } from "../networks/useBridgeChoice";
import { Dialog } from "../shell/Dialog";
import { FormDialog } from "../shell/FormDialog";
import { Loading } from "../shell/Loading";
import { goTo } from "../shell/route";
import type { Values } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import { applianceSettings } from "./appliance";
import { fileName } from "./model";

interface Props {
  node: string;
  storage: string;
  volid: string;
  onClose: () => void;
}

export function ImportDialog({ node, storage, volid, onClose }: Props) {
  const { t, language } = useLanguage();
  const { imports } = useAdminText();
  const { follow } = useTaskFocus();
  const { data: appliance, error } = useAppliance(node, storage, volid);
  const freeId =
    useQuery({ queryKey: ["next id"], changedBy: ONE_LOOK, queryFn: nextId, gcTime: 0 }).data ?? "";
  const listed = useStorages(node).data;
  const storages = storagesFor(listed, "images");
  const bridges = useBridgeChoice(node);
  const { formatOn, isKnown } = useDefaultFormat(node);
  const title = imports.title(fileName(volid));
  if (!appliance || !isKnown)
    return (
      <Dialog title={title} attempt={{ failure: error?.message, working: false }} onClose={onClose}>
        {!error && <Loading />}
      </Dialog>
    );
  const { name = "", cores = 1, sockets = 1, memory = 0 } = appliance["create-args"];
  const nics = Object.values(appliance.net);
  const save = async (values: Values) => {
    follow(await createGuest(node, applianceSettings(appliance, values, formatOn(values.storage ?? ""))));
    goTo({ view: "guest", vmid: Number(values.vmid) });
  };
  return (
    <FormDialog
      title={title}
      submit={t.files.import}
      initial={{
        vmid: freeId,
        name: String(name),
        storage: storages[0]?.storage ?? "",
        bridge: bridges.first ?? "",
      }}
      fields={({ bridge }) => [
        { name: "vmid", label: t.backup.vmid, kind: "whole", isRequired: true },
        { name: "name", label: t.column.name },
        {
          name: "storage",
          label: t.hardware.storage,
          kind: "select",
          options: storages.map((row) => ({
            value: row.storage,
            label:
              row.avail === undefined
                ? row.storage
                : t.hardware.withRoom(row.storage, bytes(row.avail, language)),
          })),
          hint: listed && storages.length === 0 ? t.hardware.noStorage(node) : undefined,
          isRequired: true,
        },
        nics.length > 0 && {
          name: "bridge",
          label: imports.bridge,
          kind: "select",
          options: [...bridges.options, { value: "", label: imports.noNetwork }],
        },
        bridge !== "" &&
          nics.some(({ macaddr }) => macaddr) && {
            name: "keepMacs",
            label: imports.keepMacs,
            kind: "check",
            hint: imports.keepMacsHint,
          },
        { name: "start", label: imports.start, kind: "check" },
      ]}
      save={save}
      onClose={onClose}
    >
      <p>
        {imports.summary(
          Number(cores) * Number(sockets),
          bytes(Number(memory) * 2 ** 20, language),
          Object.keys(appliance.disks).length,
        )}
      </p>
      {appliance.warnings.map(({ type }) => (
        <Alert key={type} isInline isPlain variant="warning" title={imports.warnings[type] ?? type} />
      ))}
    </FormDialog>
  );
}
