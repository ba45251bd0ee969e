/** The dialog that creates a container: an application, or a system whose template it first downloads. */

import { useEffect, useRef, useState, type ReactNode } from "react";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core";
import { downloadTemplate, succeeds, useCatalogue } from "../api/containers";
import { createGuest, nextId, useFiles, useStorages } from "../api/guest";
import { usePools } from "../api/pools";
import { useRights } from "../api/rights";
import { storagesFor } from "../hardware/disk";
import { useContainerText } from "../i18n/containers";
import { useLanguage, useText } from "../i18n/text";
import { bytes } from "../i18n/units";
import { plain } from "../shell/fields";
import { FormDialog, type FieldSpec } from "../shell/FormDialog";
import { goTo } from "../shell/route";
import { withoutDefaults, type Values } from "../shell/values";
import { fileName } from "../storage/model";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import { ApplicationDialog } from "./ApplicationDialog";
import { useFields } from "./fields";
import { isImage, isStatic, proposedTemplate, settingsOf } from "./model";

interface Props {
  cluster: Cluster;
  node: string;
  /** The template's volume. */
  source?: string;
  onClose: () => void;
}

const DEFAULTS = {
  gib: "8",
  cores: "2",
  memory: "1024",
  swap: "512",
  ip: "dhcp",
  nesting: "1",
  unprivileged: "1",
  onboot: "1",
  start: "1",
};

export function CreateDialog(props: Props) {
  const { application: c } = useContainerText();
  const [isApplication, setApplication] = useState(isImage(props.source));
  const kinds = (
    <ToggleGroup aria-label={c.kind} isCompact>
      <ToggleGroupItem text={c.system} isSelected={!isApplication} onChange={() => setApplication(false)} />
      <ToggleGroupItem text={c.fromImage} isSelected={isApplication} onChange={() => setApplication(true)} />
    </ToggleGroup>
  );
  return isApplication ? (
    <ApplicationDialog {...props} source={isImage(props.source) ? props.source : undefined}>
      {kinds}
    </ApplicationDialog>
  ) : (
    <SystemDialog {...props}>{kinds}</SystemDialog>
  );
}

function SystemDialog({
  cluster,
  node: firstNode,
  source,
  onClose,
  children,
}: Props & { children: ReactNode }) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [node, setNode] = useState(firstNode);
  const [vmid, setVmid] = useState("");
  const templates = useTemplates(node, source === undefined);
  const { fields, proposed, formatOn } = useFormFields(cluster, node, templates.field);
  const isOpen = useRef(true);
  useEffect(() => {
    isOpen.current = true;
    void nextId().then(setVmid);
    return () => void (isOpen.current = false);
  }, []);
  const save = async (values: Values) => {
    let { ostemplate = "" } = values;
    if (!isVolume(ostemplate)) {
      const upid = await downloadTemplate(node, templates.storage, ostemplate);
      if (!(await succeeds(node, upid, () => isOpen.current))) return;
      ostemplate = `${templates.storage}:vztmpl/${ostemplate}`;
    }
    const settings = withoutDefaults(settingsOf(values, formatOn(values.storage ?? "")), {
      swap: DEFAULTS.swap,
      unprivileged: DEFAULTS.unprivileged,
    });
    follow(await createGuest(node, { ...settings, ostemplate }, "lxc"));
    goTo({ view: "guest", vmid: Number(values.vmid) });
  };
  return (
    <FormDialog
      title={t.containers.create}
      submit={t.wizard.create}
      large
      initial={{ ...DEFAULTS, ...proposed, node, vmid, ostemplate: source ?? templates.proposed }}
      fields={fields}
      save={save}
      onEdit={(name, value) => name === "node" && setNode(value)}
      onClose={onClose}
    >
      {children}
    </FormDialog>
  );
}

const isVolume = (template: string): boolean => template.includes(":");

/** Offers a node's templates, and those that the user may download to `storage`. */
function useTemplates(node: string, offersDownloads: boolean) {
  const { t, language } = useLanguage();
  const { create: c } = useContainerText();
  const may = useRights();
  const answer = useStorages(node);
  const storages = storagesFor(answer.data, "vztmpl").map(({ storage }) => storage);
  const { images, isPending, failure } = useFiles(node, storages, "vztmpl");
  const storage = storages.find((name) => may(`/storage/${name}`, "Datastore.AllocateTemplate")) ?? "";
  const catalogue = useCatalogue(node, offersDownloads && storage !== "");
  const volumes = images.map(({ volid }) => volid).filter((volid) => !isImage(volid));
  const lacking = (catalogue.data ?? []).filter(
    ({ template }) => !volumes.some((volid) => fileName(volid) === template),
  );
  const options = [
    ...volumes.map((volid) => ({ value: volid, label: storages.length > 1 ? volid : fileName(volid) })),
    ...lacking.map(({ template, headline, size }) => ({
      value: template,
      label: c.toDownload(headline, bytes(size, language)),
    })),
  ];
  const isLoading = answer.isPending || isPending;
  const whyNone =
    isLoading || catalogue.isLoading
      ? t.loading
      : [c.noTemplate, failure, catalogue.error?.message].join(" ");
  const field = (template = ""): FieldSpec => ({
    name: "ostemplate",
    label: c.template,
    kind: "select",
    options,
    hint: template === "" ? whyNone : isVolume(template) ? undefined : c.downloads(storage),
    isRequired: true,
  });
  return { field, storage, proposed: isLoading ? "" : proposedTemplate(volumes, lacking) };
}

function useFormFields(cluster: Cluster, node: string, template: (value?: string) => FieldSpec) {
  const t = useText();
  const { create: c } = useContainerText();
  const may = useRights();
  const { fields: shared, proposed, formatOn, isPrivate } = useFields(node);
  const nodes = cluster.nodes.filter(({ state }) => state !== "offline").map(({ name }) => name);
  const pools = (usePools().data ?? [])
    .map(({ poolid }) => poolid)
    .filter((pool) => may(`/pool/${pool}`, "VM.Allocate"));
  const needsPool = !may("/vms", "VM.Allocate");
  const [half, rare] = [{ isHalf: true }, { isRare: true }];
  const fields = ({ ostemplate, ip, bridge }: Values): (FieldSpec | false)[] => [
    { name: "hostname", label: t.options.names.hostname, isHalf: nodes.length > 1 },
    nodes.length > 1 && { name: "node", label: t.node, kind: "select", options: plain(nodes), ...half },
    { ...template(ostemplate), isHalf: !isImage(ostemplate) },
    {
      name: "password",
      label: c.password,
      kind: "secret",
      hint: c.passwordHint,
      isRare: isImage(ostemplate),
      isHalf: !isImage(ostemplate),
    },
    shared.storage,
    shared.gib,
    shared.cores,
    shared.memory,
    shared.bridge,
    { ...shared.ip, isDisabled: bridge === "" },
    isStatic(ip) && { ...shared.gw, isHalf: false },
    { name: "ssh-public-keys", label: c.keys, kind: "file", hint: c.keysHint, ...rare },
    { name: "vmid", label: c.id, kind: "whole", isRequired: true, ...half, ...rare },
    { ...shared.swap, ...rare },
    !isPrivate(bridge) && shared.tag,
    pools.length > 0 && {
      name: "pool",
      label: t.pools.pool,
      kind: "select",
      options: [{ value: "", label: t.pools.without }, ...plain(pools)],
      ...half,
      ...rare,
    },
    { name: "nesting", label: c.nesting, kind: "check", ...rare },
    may("/", "Sys.Modify") && {
      name: "unprivileged",
      label: c.unprivileged,
      kind: "check",
      hint: c.unprivilegedHint,
      ...rare,
    },
    { name: "onboot", label: t.options.names.onboot, kind: "check", ...rare },
    { name: "start", label: t.wizard.start, kind: "check", ...rare },
  ];
  return { fields, formatOn, proposed: { ...proposed, pool: (needsPool && pools[0]) || "" } };
}
