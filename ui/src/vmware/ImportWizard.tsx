/** Imports VMs from VMware: first says what needs attention, then maps their storages and networks. */

import { useRef, useState } from "react";
import { HelperText, HelperTextItem } from "@patternfly/react-core";
import { nextId, useStorages } from "../api/guest";
import { importVm, usePlans, type ImportPlan, type InterruptedImport } from "../api/imports";
import { useQuery } from "../api/query";
import { ONE_LOOK } from "../api/topics";
import { useDefaultFormat } from "../hardware/defaultFormat";
import { storagesFor } from "../hardware/disk";
import { useAdminText } from "../i18n/admin";
import { useLanguage } from "../i18n/text";
import { bytes } from "../i18n/units";
import { useBridgeChoice } from "../networks/useBridgeChoice";
import { useVmwareText } from "../i18n/vmware";
import { Dialog } from "../shell/Dialog";
import { FormDialog, type FieldSpec } from "../shell/FormDialog";
import { Loading } from "../shell/Loading";
import type { Values } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import { datastoresOf, fieldOf, freeIds, importParameters, isBlocked, networksOf } from "./model";

export interface Vm {
  source: string;
  name: string;
}

interface Props {
  node: string;
  vms: readonly Vm[];
  /** The ids of all existing guests. */
  taken: readonly number[];
  interrupted: readonly InterruptedImport[];
  onClose: () => void;
}

type PlannedVm = Vm & { plan: ImportPlan };

export function ImportWizard({ vms, ...props }: Props) {
  const v = useVmwareText();
  const answers = usePlans(
    props.node,
    vms.map(({ source }) => source),
  );
  const { isKnown } = useDefaultFormat(props.node);
  const [chosen, setChosen] = useState<PlannedVm[]>();
  if (chosen) return <Mapping {...props} vms={chosen} />;
  const ready = vms.flatMap((vm, index) => {
    const plan = answers[index]?.data;
    return plan && !isBlocked(plan) ? [{ ...vm, plan }] : [];
  });
  const isRead = answers.every(({ isPending }) => !isPending);
  return (
    <Dialog
      large
      title={v.checkTitle}
      attempt={{ failure: undefined, working: false }}
      submit={v.next}
      ready={isRead && isKnown && ready.length > 0}
      onSubmit={() => setChosen(ready)}
      onClose={props.onClose}
    >
      {vms.map(({ source, name }, index) => (
        <Findings key={source} name={name} plan={answers[index]?.data} error={answers[index]?.error} />
      ))}
      {isRead && ready.length > 0 && ready.length < vms.length && (
        <p>{v.someOnly(ready.length, vms.length)}</p>
      )}
    </Dialog>
  );
}

function Findings({ name, plan, error }: { name: string; plan?: ImportPlan; error?: Error | null }) {
  const { language } = useLanguage();
  const v = useVmwareText();
  const { cores = 1, sockets = 1, memory = 0, bios } = plan?.settings ?? {};
  const size = plan?.disks.reduce((sum, disk) => sum + disk.size, 0) ?? 0;
  return (
    <section aria-label={name}>
      <strong>{name}</strong>
      {plan && (
        <p className="kv-quiet">
          {v.summary(
            Number(cores) * Number(sockets),
            bytes(Number(memory) * 2 ** 20, language),
            bytes(size, language),
            bios === "ovmf" ? "UEFI" : "BIOS",
          )}
        </p>
      )}
      {!plan && !error && <Loading />}
      <HelperText>
        {error && <HelperTextItem variant="error">{error.message}</HelperTextItem>}
        {plan?.findings.length === 0 && <HelperTextItem variant="success">{v.fine}</HelperTextItem>}
        {plan?.findings.map(({ type, value, blocks, text }) => (
          <HelperTextItem key={type + value} variant={blocks ? "error" : "warning"}>
            {v.findings[type]?.replace("{}", () => value) ?? text}
          </HelperTextItem>
        ))}
      </HelperText>
    </section>
  );
}

function Mapping({ node, vms, taken, interrupted, onClose }: Omit<Props, "vms"> & { vms: PlannedVm[] }) {
  const { t, language } = useLanguage();
  const { imports } = useAdminText();
  const v = useVmwareText();
  const { follow } = useTaskFocus();
  const started = useRef(new Map<string, number>());
  const freeId =
    useQuery({ queryKey: ["next id"], changedBy: ONE_LOOK, queryFn: nextId, gcTime: 0, staleTime: "static" })
      .data ?? "";
  const listed = useStorages(node).data;
  const storages = storagesFor(listed, "images");
  const bridges = useBridgeChoice(node);
  const { formatOn } = useDefaultFormat(node);
  const plans = vms.map(({ plan }) => plan);
  // A VM without disks has no datastore, but may need a storage for its firmware.
  const datastores = [...datastoresOf(plans), ...(plans.some(({ disks }) => !disks.length) ? [""] : [])];
  const networks = networksOf(plans);
  const single = vms.length === 1 ? vms[0] : undefined;

  const initial: Record<string, string> = {
    vmid: freeId,
    name: String(single?.plan.settings.name ?? ""),
    keepMacs: "1",
  };
  for (const datastore of datastores) initial[fieldOf("storage", datastore)] = storages[0]?.storage ?? "";
  for (const network of networks) initial[fieldOf("bridge", network)] = bridges.first ?? "none";
  for (const { source, plan } of vms) {
    const earlier = interrupted.find((row) => row.source === source)?.storages ?? {};
    for (const { slot, datastore } of plan.disks)
      if (earlier[slot]) initial[fieldOf("storage", datastore)] = earlier[slot];
  }

  const storageField = (datastore: string): FieldSpec => ({
    name: fieldOf("storage", datastore),
    label: datastore ? v.storageFor(datastore) : t.hardware.storage,
    kind: "select",
    options: storages.map(({ storage, avail }) => ({
      value: storage,
      label: avail === undefined ? storage : t.hardware.withRoom(storage, bytes(avail, language)),
    })),
    hint: listed && storages.length === 0 ? t.hardware.noStorage(node) : undefined,
    isRequired: true,
  });
  const networkFields = (network: string, values: Values): (FieldSpec | false)[] => [
    {
      name: fieldOf("bridge", network),
      label: v.bridgeFor(network),
      kind: "select",
      options: [...bridges.options, { value: "none", label: imports.noNetwork }],
    },
    values[fieldOf("bridge", network)] !== "none" &&
      !bridges.isPrivate(values[fieldOf("bridge", network)]) && {
        name: fieldOf("vlan", network),
        label: v.vlanFor(network),
        kind: "whole",
        placeholder: v.noVlan,
      },
  ];
  // After a refusal, the next click starts only the VMs that are left.
  const save = async (values: Values) => {
    const left = vms.filter(({ source }) => !started.current.has(source));
    const ids = freeIds(
      Number(values.vmid),
      left.length,
      single ? [] : [...taken, ...started.current.values()],
    );
    for (const [index, { source, plan }] of left.entries()) {
      const vmid = ids[index] ?? 0;
      follow(await importVm(node, vmid, importParameters(source, plan, values, formatOn)));
      started.current.set(source, vmid);
    }
  };
  return (
    <FormDialog
      title={single ? imports.title(single.name) : v.importMany(vms.length)}
      submit={t.files.import}
      initial={initial}
      fields={(values) => [
        { name: "vmid", label: single ? t.backup.vmid : v.firstId, kind: "whole", isRequired: true },
        single !== undefined && { name: "name", label: t.column.name },
        ...datastores.map(storageField),
        ...networks.flatMap((network) => networkFields(network, values)),
        { name: "keepMacs", label: v.keepIdentity, kind: "check", hint: imports.keepMacsHint },
        { name: "virtio", label: v.virtioAtOnce, kind: "check", hint: v.virtioAtOnceHint },
        { name: "start", label: imports.start, kind: "check" },
      ]}
      save={save}
      onClose={onClose}
    />
  );
}
