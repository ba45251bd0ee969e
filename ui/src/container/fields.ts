/** The fields that the dialogs for a new container and for its devices share. */

import { useStorages } from "../api/guest";
import { useDefaultFormat } from "../hardware/defaultFormat";
import { storagesFor } from "../hardware/disk";
import { useContainerText } from "../i18n/containers";
import { useLanguage } from "../i18n/text";
import { bytes } from "../i18n/units";
import { useBridgeChoice } from "../networks/useBridgeChoice";
import type { FieldSpec } from "../shell/FormDialog";

/** Returns the fields by their names, the storage and bridge to propose, and the formats of new volumes. */
export function useFields(node: string) {
  const { t, language } = useLanguage();
  const { fields: f, create, noBridge } = useContainerText();
  const answer = useStorages(node);
  const { formatOn, isKnown } = useDefaultFormat(node);
  const storages = storagesFor(isKnown ? answer.data : undefined, "rootdir");
  const bridges = useBridgeChoice(node);
  const half = { isHalf: true };
  const fields = {
    storage: {
      name: "storage",
      label: t.hardware.storage,
      kind: "select",
      options: storages.map(({ storage, avail }) => ({
        value: storage,
        label: avail === undefined ? storage : t.hardware.withRoom(storage, bytes(avail, language)),
      })),
      hint:
        isKnown && answer.data && storages.length === 0 ? t.hardware.noStorage(node) : answer.error?.message,
      isRequired: true,
      ...half,
    },
    gib: { name: "gib", label: create.gib, unit: "GiB", isRequired: true, ...half },
    cores: { name: "cores", label: f.cores, kind: "whole", ...half },
    memory: { name: "memory", label: t.hardware.memoryMib, unit: "MiB", isRequired: true, ...half },
    swap: { name: "swap", label: f.swap, unit: "MiB", ...half },
    bridge: {
      name: "bridge",
      label: t.hardware.bridge,
      kind: "select",
      options: [...bridges.options, { value: "", label: noBridge }],
      ...half,
    },
    ip: { name: "ip", label: f.ip, hint: f.ipHint, ...half },
    gw: { name: "gw", label: f.gw, ...half },
    tag: { name: "tag", label: t.hardware.vlan, kind: "whole", isRare: true, ...half },
  } satisfies Record<string, FieldSpec>;
  // A storage for disks alone is usually the one that is meant for guests.
  const usual = storages.find(({ content }) => !/iso|vztmpl|backup/.test(content)) ?? storages[0];
  const proposed = { storage: usual?.storage ?? "", bridge: bridges.first ?? "" };
  return { fields, formatOn, proposed, isPrivate: bridges.isPrivate };
}
