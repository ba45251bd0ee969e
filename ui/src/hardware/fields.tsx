/** The fields for memory, processors, network cards and simple choices, for the dialogs and the wizard. */

import { useCpuModels, useMachines, type Settings } from "../api/guest";
import type { Nic } from "../guest/properties";
import { useText } from "../i18n/text";
import { useBridgeChoice } from "../networks/useBridgeChoice";
import { CheckField, plain, SelectField, type Option } from "../shell/fields";
import { Field } from "../shell/form";
import type { Values } from "./model";

type Errors = Readonly<Record<string, string>>;

interface MemoryProps {
  memory: string;
  balloon: string;
  errors: Errors;
  onMemory: (memory: string) => void;
  onBalloon: (balloon: string) => void;
}

export function MemoryFields({ memory, balloon, errors, onMemory, onBalloon }: MemoryProps) {
  const t = useText();
  return (
    <>
      <Field
        id="memory"
        label={t.hardware.memoryMib}
        holds="MiB"
        value={memory}
        onChange={onMemory}
        error={errors.memory}
      />
      <Field
        id="balloon"
        label={t.hardware.balloonMib}
        holds="MiB"
        value={balloon}
        onChange={onBalloon}
        hint={t.hardware.balloonText}
        error={errors.balloon}
      />
    </>
  );
}

/**
 * Returns the parameters that set the memory size and its minimum (`balloon`).
 * An empty minimum deletes that setting.
 */
export function memorySettings(memory: string, balloon: string, settings: Values): Settings {
  if (balloon !== "") return { memory, balloon };
  return "balloon" in settings ? { memory, delete: "balloon" } : { memory };
}

export interface CpuForm {
  sockets: string;
  cores: string;
  type: string;
  limit: string;
}

interface CpuProps {
  node: string;
  cpu: CpuForm;
  onChange: (cpu: CpuForm) => void;
  errors: Errors;
}

export function CpuFields({ node, cpu, onChange, errors }: CpuProps) {
  const t = useText();
  const models = useCpuModels(node).data ?? [];
  const set = (changes: Partial<CpuForm>) => onChange({ ...cpu, ...changes });
  return (
    <>
      <div className="kv-pair">
        <Field
          id="sockets"
          label={t.hardware.sockets}
          holds="whole"
          value={cpu.sockets}
          onChange={(sockets) => set({ sockets })}
          error={errors.sockets}
        />
        <Field
          id="cores"
          label={t.hardware.cores}
          holds="whole"
          value={cpu.cores}
          onChange={(cores) => set({ cores })}
          error={errors.cores}
        />
      </div>
      <SelectField
        id="cpu"
        label={t.hardware.cpuType}
        value={cpu.type}
        options={[{ value: "", label: t.hardware.standard }, ...plain(models.map(({ name }) => name))]}
        onChange={(type) => set({ type })}
        error={errors.cpu}
      />
      <Field
        id="cpulimit"
        label={t.hardware.cpuLimit}
        holds="number"
        value={cpu.limit}
        onChange={(limit) => set({ limit })}
        hint={t.hardware.cpuLimitText}
        error={errors.cpulimit}
      />
    </>
  );
}

const CPU_DEFAULTS: Readonly<Record<string, string>> = { sockets: "1", cores: "1" };

/**
 * Returns the parameters for the CPU settings that differ from `settings`.
 * An emptied field deletes its setting.
 */
export function cpuSettings({ sockets, cores, type, limit }: CpuForm, settings: Values): Settings {
  const values = { sockets, cores, cpu: type, cpulimit: limit };
  const changed = Object.entries(values).filter(
    ([key, value]) => value !== "" && value !== (settings[key] ?? CPU_DEFAULTS[key]),
  );
  const deleted = Object.entries(values).flatMap(([key, value]) =>
    value === "" && key in settings ? [key] : [],
  );
  return { ...Object.fromEntries(changed), delete: deleted.length > 0 ? deleted.join(",") : undefined };
}

export const DEFAULT_NIC: Nic = { model: "virtio", mac: "", options: {} };
const MODELS: readonly Option[] = [
  { value: "virtio", label: "VirtIO" },
  { value: "e1000", label: "Intel E1000" },
  { value: "e1000e", label: "Intel E1000E" },
  { value: "rtl8139", label: "Realtek RTL8139" },
  { value: "vmxnet3", label: "VMware vmxnet3" },
];

interface NicProps {
  node: string;
  nic: Nic;
  onChange: (nic: Nic) => void;
  error?: string | undefined;
}

export function NicFields({ node, nic, onChange, error }: NicProps) {
  const t = useText();
  const bridges = useBridgeChoice(node);
  const set = (key: string, value: string | undefined) => {
    const untagged = key === "bridge" && bridges.isPrivate(value) && { tag: undefined };
    const options = Object.fromEntries(
      Object.entries({ ...nic.options, [key]: value, ...untagged }).filter(([, option]) => option),
    ) as Record<string, string>;
    onChange({ ...nic, options });
  };
  return (
    <>
      <SelectField
        id="bridge"
        label={t.hardware.bridge}
        value={nic.options.bridge ?? ""}
        options={[{ value: "", label: t.hardware.nat }, ...bridges.options]}
        onChange={(bridge) => set("bridge", bridge)}
        error={error}
      />
      <SelectField
        id="model"
        label={t.hardware.model}
        value={nic.model}
        options={MODELS}
        onChange={(model) => onChange({ ...nic, model })}
      />
      <Field
        id="mac"
        label={t.hardware.mac}
        holds="mac"
        value={nic.mac}
        onChange={(mac) => onChange({ ...nic, mac })}
        placeholder={t.hardware.macMade}
      />
      <div className="kv-pair">
        {(!bridges.isPrivate(nic.options.bridge) || nic.options.tag) && (
          <Field
            id="tag"
            label={t.hardware.vlan}
            holds="whole"
            value={nic.options.tag ?? ""}
            onChange={(text) => set("tag", text)}
          />
        )}
        <Field
          id="rate"
          label={t.hardware.rate}
          holds="MB/s"
          value={nic.options.rate ?? ""}
          onChange={(text) => set("rate", text)}
        />
      </div>
      <CheckField
        id="firewall"
        label={t.tab.firewall}
        description={t.hardware.firewallHint}
        checked={nic.options.firewall !== "0"}
        onChange={(on) => set("firewall", on ? "1" : "0")}
      />
      <CheckField
        id="link_down"
        label={t.hardware.cableOut}
        checked={nic.options.link_down === "1"}
        onChange={(on) => set("link_down", on ? "1" : undefined)}
      />
    </>
  );
}

const CHOICES: Readonly<Record<string, readonly string[]>> = {
  bios: ["seabios", "ovmf"],
  vga: ["std", "virtio", "qxl", "qxl2", "qxl3", "qxl4", "cirrus", "vmware", "serial0", "none"],
  scsihw: ["virtio-scsi-single", "virtio-scsi-pci", "lsi", "lsi53c810", "megasas", "pvscsi"],
};

interface ChoiceProps {
  node: string;
  name: string;
  value: string;
  onChange: (value: string) => void;
  error?: string | undefined;
}

/** A dropdown for a setting with a fixed list of values, such as `bios` or `vga`. */
export function ChoiceField({ node, name, value, onChange, error }: ChoiceProps) {
  const t = useText();
  const machines = useMachines(node).data ?? [];
  const choices = name === "machine" ? ["pc", "q35", ...machines.map(({ id }) => id)] : (CHOICES[name] ?? []);
  return (
    <SelectField
      id={name}
      label={t.hardware.kinds[name as "bios"]}
      value={value}
      options={[{ value: "", label: t.hardware.standard }, ...plain([...new Set(choices)])]}
      onChange={onChange}
      error={error}
    />
  );
}
