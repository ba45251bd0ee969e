/** The fields of one step of the wizard. */

import { Button } from "@patternfly/react-core";
import type { Iso } from "../api/launch";
import { DEFAULT_DISK, type DiskForm } from "../hardware/disk";
import { CdFields, DiskFields, ImportField } from "../hardware/drives";
import { CpuFields, MemoryFields, NicFields, DEFAULT_NIC } from "../hardware/fields";
import { useLaunchText } from "../i18n/launch";
import { useText } from "../i18n/text";
import { systemNames } from "../options/systems";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field } from "../shell/form";
import type { Cluster } from "../tree/model";
import { withProposedDrivers } from "./iso";
import {
  busOf,
  generalProblems,
  needsDrivers,
  WINDOWS_11,
  withDrivers,
  type Draft,
  type Step,
} from "./model";

interface Props {
  step: Exclude<Step, "confirm">;
  draft: Draft;
  cluster: Cluster;
  isos: readonly Iso[];
  errors: Readonly<Record<string, string>>;
  onChange: (draft: Draft) => void;
}

const MAX_DISKS = 4;

export function StepFields({ step, draft, cluster, isos, errors, onChange }: Props) {
  const launch = useLaunchText();
  const t = useText();
  const set = (changes: Partial<Draft>) => onChange({ ...draft, ...changes });
  const { node } = draft;
  const problems = generalProblems(
    draft,
    cluster.guests.map(({ vmid }) => vmid),
  );
  switch (step) {
    case "general":
      return (
        <>
          <SelectField
            id="node"
            label={t.node}
            value={node}
            options={plain(cluster.nodes.filter(({ state }) => state === "online").map(({ name }) => name))}
            onChange={(next) =>
              set({
                node: next,
                cd: "",
                drivers: "",
                disks: draft.disks.map((disk) => ({ ...disk, storage: "", image: "" })),
              })
            }
          />
          <Field
            id="vmid"
            label={t.backup.vmid}
            holds="whole"
            value={draft.vmid}
            onChange={(vmid) => set({ vmid })}
            error={problems.vmid ? t.wizard.vmidFaults[problems.vmid] : errors.vmid}
          />
          <Field
            id="name"
            autoFocus
            label={t.options.names.name}
            value={draft.name}
            onChange={(name) => set({ name })}
            error={problems.name ? t.wizard.nameFault : errors.name}
          />
          <CheckField
            id="onboot"
            label={t.options.names.onboot}
            checked={draft.onboot}
            onChange={(onboot) => set({ onboot })}
          />
        </>
      );
    case "system": {
      const architecture = isos.find(({ volid }) => volid === draft.cd)?.architecture;
      return (
        <>
          <CdFields
            node={node}
            label={t.wizard.cd}
            cd={draft.cd}
            onChange={(cd) => set({ cd })}
            error={errors.ide2 ?? (architecture && launch.otherArchitecture(architecture))}
          />
          <SelectField
            id="ostype"
            label={t.options.names.ostype}
            value={draft.ostype}
            options={systemNames(t)}
            onChange={(ostype) => onChange(withProposedDrivers(draft, ostype, isos))}
            hint={draft.ostype === WINDOWS_11 ? t.wizard.windows11 : undefined}
            error={errors.ostype}
          />
          {needsDrivers(draft.ostype) && (
            <CdFields
              node={node}
              prefix="drivers-"
              label={t.wizard.drivers}
              hint={t.wizard.driversText}
              cd={draft.drivers}
              onChange={(drivers) => onChange(withDrivers(draft, drivers))}
              error={errors.ide0}
            />
          )}
          <CheckField
            id="agent"
            label={t.options.names.agent}
            checked={draft.agent}
            onChange={(agent) => set({ agent })}
          />
          <CheckField
            id="serial"
            label={t.wizard.serial}
            checked={draft.serial}
            onChange={(serial) => set({ serial })}
          />
        </>
      );
    }
    case "disks":
      return <Disks draft={draft} errors={errors} onChange={onChange} />;
    case "cpu":
      return <CpuFields node={node} cpu={draft.cpu} onChange={(cpu) => set({ cpu })} errors={errors} />;
    case "memory":
      return (
        <MemoryFields
          memory={draft.memory}
          balloon={draft.balloon}
          errors={errors}
          onMemory={(memory) => set({ memory })}
          onBalloon={(balloon) => set({ balloon })}
        />
      );
    case "network":
      return (
        <>
          <CheckField
            id="nonet"
            label={t.wizard.noNetwork}
            checked={draft.nic === undefined}
            onChange={(none) => set({ nic: none ? undefined : DEFAULT_NIC })}
          />
          {draft.nic && (
            <NicFields node={node} nic={draft.nic} onChange={(nic) => set({ nic })} error={errors.net0} />
          )}
        </>
      );
  }
}

function Disks({ draft, errors, onChange }: Pick<Props, "draft" | "errors" | "onChange">) {
  const t = useText();
  const { disks } = draft;
  const bus = busOf(draft);
  const change = (number: number, next: DiskForm) =>
    onChange({ ...draft, disks: disks.map((disk, index) => (index === number ? next : disk)) });
  return (
    <>
      {disks.length === 0 && <p className="kv-quiet">{t.wizard.noDisk}</p>}
      {disks.map((disk, number) => (
        <fieldset className="kv-fields" key={number}>
          <legend>{`${bus}${number}`}</legend>
          <ImportField
            node={draft.node}
            prefix={`scsi${number}-`}
            label={t.wizard.source}
            emptyLabel={t.wizard.emptyDisk}
            value={disk.image ?? ""}
            onChange={(image) => change(number, { ...disk, image })}
          />
          <DiskFields
            node={draft.node}
            disk={disk}
            isNew
            offersThread={bus === "scsi"}
            prefix={`scsi${number}-`}
            error={errors[`${bus}${number}`]}
            onChange={(next) => change(number, next)}
          />
        </fieldset>
      ))}
      <div className="kv-actions kv-left">
        <Button
          size="sm"
          variant="secondary"
          isDisabled={disks.length >= MAX_DISKS}
          onClick={() =>
            onChange({
              ...draft,
              disks: [
                ...disks,
                { ...DEFAULT_DISK, storage: disks.at(-1)?.storage ?? "", format: disks.at(-1)?.format ?? "" },
              ],
            })
          }
        >
          {t.wizard.addDisk}
        </Button>
        <Button
          size="sm"
          variant="link"
          isDisabled={disks.length === 0}
          onClick={() => onChange({ ...draft, disks: disks.slice(0, -1) })}
        >
          {t.wizard.removeDisk}
        </Button>
      </div>
    </>
  );
}
