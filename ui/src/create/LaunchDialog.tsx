/** The short dialog that makes a VM from a cloud image or an ISO image, and then shows the task's progress. */

import { useEffect, useRef, useState } from "react";
import { Alert, Button, ClipboardCopy } from "@patternfly/react-core";
import { createGuest, nextId, useStorages } from "../api/guest";
import { launchVm, useIsos, useLaunches, useVmImages } from "../api/launch";
import { useNetworks } from "../api/networks";
import { usePools } from "../api/pools";
import { useRights } from "../api/rights";
import { useTaskReport } from "../api/taskStream";
import { printKeys } from "../cloudinit/model";
import { ReadFailure } from "../errors/Failure";
import { useSentence } from "../errors/sentences";
import { useDefaultFormat } from "../hardware/defaultFormat";
import { storagesFor } from "../hardware/disk";
import { IsoUpload } from "../hardware/IsoUpload";
import { useLaunchText } from "../i18n/launch";
import { useLanguage, useText } from "../i18n/text";
import { bytes } from "../i18n/units";
import { isPrivate } from "../networks/model";
import { useBridgeChoice } from "../networks/useBridgeChoice";
import { systemNames } from "../options/systems";
import { Dialog } from "../shell/Dialog";
import { plain } from "../shell/fields";
import { FormDialog, type FieldSpec } from "../shell/FormDialog";
import { goTo } from "../shell/route";
import { withoutDefaults, filled, type Values } from "../shell/values";
import { fileName } from "../storage/model";
import { useTaskFocus } from "../tasks/focus";
import { readUpid } from "../tasks/model";
import type { Cluster } from "../tree/model";
import { driversAmong, installSettings, isIso, sizesFor } from "./iso";
import { needsDrivers, WINDOWS_11 } from "./model";

interface Props {
  cluster: Cluster;
  node: string;
  /** The ISO image that is chosen at first. */
  source?: string;
  onWizard: (node: string, iso: string | undefined, name: string | undefined) => void;
  onClose: () => void;
}

export function LaunchDialog({ cluster, node: firstNode, source, onWizard, onClose }: Props) {
  const t = useText();
  const l = useLaunchText();
  const { follow } = useTaskFocus();
  const [edits, setEdits] = useState<Values>({ node: firstNode, ...(source && { image: source }) });
  const { node = firstNode, image = "" } = edits;
  const [upid, setUpid] = useState<string>();
  const isLaunched = useRef(false); // The form closes itself after a success, but the progress must stay.
  const { fields, proposed, sizes, error } = useLaunchFields(cluster, node, edits);
  const { isos, storages } = useIsos(node);
  const { formatOn } = useDefaultFormat(node);
  const install = async (values: Values) => {
    const size = sizes.find((each) => each.size === values.size);
    if (size === undefined) throw new Error(l.preparing);
    const vmid = values.vmid || (await nextId());
    const iso = isos.find(({ volid }) => volid === values.image);
    return createGuest(node, installSettings({ ...values, vmid }, size, formatOn(values.storage ?? ""), iso));
  };
  const offered = { size: "small", storage: proposed.storage, bridge: proposed.bridge };
  const save = async (values: Values) => {
    const task = await (isIso(image)
      ? install(values)
      : launchVm(node, withoutDefaults(parametersOf(values), offered)));
    isLaunched.current = true;
    follow(task);
    setUpid(task);
  };
  const edit = (name: string, value: string) => setEdits((before) => withEdit(before, name, value));
  const back = () => {
    isLaunched.current = false;
    setUpid(undefined);
  };
  if (upid !== undefined) {
    const progress = { cluster, node, upid, onClose, name: edits.name, installs: isIso(image) };
    return <LaunchProgress {...progress} onBack={back} />;
  }
  return (
    <FormDialog
      title={t.wizard.title}
      submit={l.submit}
      large
      initial={proposed}
      edits={edits}
      fields={fields}
      save={save}
      onEdit={edit}
      onClose={() => isLaunched.current || onClose()}
    >
      <div>
        <p>
          {l.intro}{" "}
          <Button
            variant="link"
            isInline
            onClick={() => onWizard(node, isIso(image) ? image : undefined, edits.name)}
          >
            {l.wizard}
          </Button>
        </p>
        <IsoUpload
          {...{ node, storages }}
          images={isos.map(({ volid }) => ({ volid, content: "iso" }))}
          onStored={(volume) =>
            edit(isos.some(({ volid, drivers }) => volid === volume && drivers) ? "drivers" : "image", volume)
          }
        />
      </div>
      {error && <ReadFailure error={error} />}
      {!cluster.quorate && <Alert isInline variant="warning" title={t.quorum.actionRefused} />}
    </FormDialog>
  );
}

/** Returns the inputs after an edit. Another image proposes its own type, and another node has other files. */
function withEdit(edits: Values, name: string, value: string): Values {
  const files = isIso(edits.image ?? "") ? ["image", "ostype", "drivers"] : ["drivers"];
  const outdated = name === "node" ? files : name === "image" ? ["ostype"] : [];
  return {
    ...Object.fromEntries(Object.entries(edits).filter(([key]) => !outdated.includes(key))),
    [name]: value,
  };
}

function parametersOf({ sshkeys = "", ipconfig0: ip = "", gw = "", onboot, ...rest }: Values): Values {
  const ipconfig0 = ip && `ip=${ip}${gw && `,gw=${gw}`}`;
  const changes = { node: "", sshkeys: printKeys(sshkeys), ipconfig0 };
  // The default of `onboot` is left to the server.
  return filled({ ...rest, ...changes, onboot: onboot === "0" ? "0" : "" });
}

/** Returns the options for ISO images, and the fields that only the chosen one has. */
function useIsoFields(node: string, edits: Values) {
  const t = useText();
  const l = useLaunchText();
  const { isos, storages, isPending, error } = useIsos(node);
  const iso = isos.find(({ volid }) => volid === edits.image);
  // Without a type, the form can't be sent. So it waits for the image's system and for the drivers.
  const ostype = edits.ostype ?? (iso && !isPending ? iso.ostype || "l26" : "");
  const optionOf = ({ volid }: { volid: string }) => ({
    value: volid,
    label: storages.length > 1 ? `${fileName(volid)} (${volid.split(":")[0]})` : fileName(volid),
  });
  const options = isos.filter((each) => !each.drivers || each === iso).map(optionOf);
  const fields = (values: Values): (FieldSpec | false)[] => [
    {
      name: "ostype",
      label: t.options.names.ostype,
      kind: "select",
      options: systemNames(t),
      hint: ostype === WINDOWS_11 ? t.wizard.windows11 : undefined,
      isRequired: true,
    },
    needsDrivers(ostype) && {
      name: "drivers",
      label: t.wizard.drivers,
      kind: "select",
      options: [
        { value: "", label: t.hardware.emptyDrive },
        ...isos.filter((each) => each !== iso).map(optionOf),
      ],
      hint: values.drivers ? l.loadDriver : t.wizard.driversText,
    },
  ];
  const system = iso && (iso.ostype ? l.recognized(iso.title) : iso.drivers ? l.onlyDrivers : l.unknown);
  const hint = iso?.architecture ? l.otherArchitecture(iso.architecture) : system;
  return { iso, options, fields, hint, error, proposed: { ostype, drivers: driversAmong(isos) } };
}

function useLaunchFields(cluster: Cluster, node: string, edits: Values) {
  const { t, language } = useLanguage();
  const l = useLaunchText();
  const may = useRights();
  const { data: images = [], error } = useVmImages(node);
  const offer = useLaunches(node).data;
  const storages = storagesFor(useStorages(node).data, "images").map(({ storage, avail }) => ({
    value: storage,
    label: avail === undefined ? storage : t.hardware.withRoom(storage, bytes(avail, language)),
  }));
  const bridges = useBridgeChoice(node);
  const nodes = cluster.nodes.filter(({ state }) => state !== "offline").map(({ name }) => name);
  const pools = (usePools().data ?? [])
    .map(({ poolid }) => poolid)
    .filter((pool) => may(`/pool/${pool}`, "VM.Allocate"));
  const cd = useIsoFields(node, edits);
  const sizes = sizesFor(offer?.sizes ?? [], cd.iso, cd.proposed.ostype, edits.size);
  const sizeOptions = sizes.map(({ size, cores, memory, disk }) => ({
    value: size,
    label: l.sizeOf(
      l.sizes[size] ?? size,
      cores,
      bytes(memory * 2 ** 20, language),
      bytes(disk * 2 ** 30, language),
    ),
  }));
  const [half, rare] = [{ isHalf: true }, { isHalf: true, isRare: true }];
  const select = { kind: "select", isRequired: true } as const;
  const fields = (values: Values): (FieldSpec | false)[] => {
    const image = images.find((row) => row.image === values.image);
    const mayDownload = may(`/storage/${values.storage}`, "Datastore.AllocateTemplate");
    const download = mayDownload ? (image?.signed ? l.downloadsSigned : l.downloads) : l.mayNotDownload;
    const installs = isIso(values.image ?? "");
    const storage = {
      name: "storage",
      label: t.hardware.storage,
      options: storages,
      ...select,
      isRequired: installs,
    };
    const [hasLogin, user] = [Boolean(image?.cloudinit), values.ciuser || (image?.user ?? "")];
    return [
      { name: "name", label: t.options.names.name, isHalf: nodes.length > 1 },
      nodes.length > 1 && { name: "node", label: t.node, options: plain(nodes), ...select, ...half },
      {
        name: "image",
        label: l.system,
        options: [...images.map((row) => ({ value: row.image, label: row.title })), ...cd.options],
        hint: image ? (image.error ?? (image.cached ? l.cached : download)) : cd.hint,
        ...select,
      },
      ...(installs ? cd.fields(values) : []),
      { name: "size", label: l.size, options: sizeOptions, ...select },
      storages.length > 1 && storage,
      hasLogin && {
        name: "sshkeys",
        label: l.keys,
        kind: "file",
        hint: l.keysHint(user),
        placeholder: "ssh-ed25519 AAAA…",
        isRequired: !values.cipassword,
      },
      hasLogin && { name: "ciuser", label: l.user, placeholder: image?.user, ...rare },
      hasLogin && { name: "cipassword", label: l.password, kind: "secret", ...rare },
      storages.length <= 1 && { ...storage, ...(values.storage ? rare : { isRare: !installs }) },
      {
        name: "bridge",
        label: t.hardware.bridge,
        kind: "select",
        options: bridges.options,
        ...(installs && offer && !values.bridge ? { hint: l.noBridge } : rare),
      },
      hasLogin && { name: "ipconfig0", label: l.ip, hint: l.ipHint, ...rare },
      hasLogin && { name: "gw", label: l.gateway, isDisabled: !values.ipconfig0, ...rare },
      { name: "vmid", label: t.backup.vmid, kind: "whole", ...rare },
      pools.length > 0 && {
        name: "pool",
        label: t.pools.pool,
        kind: "select",
        options: [{ value: "", label: t.pools.without }, ...plain(pools)],
        ...rare,
      },
      { name: "onboot", label: t.options.names.onboot, kind: "check", isRare: true },
      !installs && { name: "full", label: l.full, kind: "check", hint: l.fullHint, isRare: true },
    ];
  };
  const proposed = {
    image: images[0]?.image ?? "",
    ...cd.proposed,
    size: sizes[0]?.size ?? "",
    onboot: "1",
    storage: offer?.storage ?? "",
    bridge: offer?.bridge ?? "",
    pool: (!may("/vms", "VM.Allocate") && pools[0]) || "",
  };
  return { fields, proposed, sizes, error: error ?? cd.error };
}

interface ProgressProps extends Omit<Props, "onWizard" | "source"> {
  /** Whether the VM boots an installer, which waits on the console. */
  installs: boolean;
  upid: string;
  name: string | undefined;
  onBack: () => void;
}

function LaunchProgress({ cluster, node, upid, name, installs, onBack, onClose }: ProgressProps) {
  const t = useText();
  const l = useLaunchText();
  const { exit, cause, progress, doing = "" } = useTaskReport(node, upid);
  const sentence = useSentence(cause);
  const vmid = Number(readUpid(upid)?.id);
  const hasFailed = exit !== undefined && !/^(OK|WARNINGS)/.test(exit);
  const launches = useLaunches(node, exit === undefined ? "" : upid);
  const reached = launches.data?.reached.find((row) => row.vmid === vmid);
  const privateNetwork = useNetworks({ enabled: reached !== undefined }).data?.find(
    (network) => isPrivate(network) && network.guests.some((guest) => guest.vmid === vmid),
  );
  // A VM that could not start is complete, so another try would make a second one.
  const exists = cluster.guests.some((guest) => guest.vmid === vmid && !guest.lock);
  const hasSucceeded = exit !== undefined && !hasFailed;
  const isDone = hasSucceeded && !installs && !launches.isPending;
  // Windows' CD waits only some seconds for a key, so the console opens at once.
  useEffect(() => {
    if (!installs || !hasSucceeded) return;
    onClose();
    goTo({ view: "guest", vmid, tab: "console" });
  }, [installs, hasSucceeded, vmid, onClose]);
  const open = () => {
    onClose();
    goTo({ view: "guest", vmid });
  };
  const step = l.steps[doing] ?? l.preparing;
  return (
    <Dialog
      title={l.title(name || String(vmid))}
      large
      attempt={{
        working: false,
        failure: hasFailed ? { message: sentence ?? exit, details: sentence && exit } : undefined,
      }}
      submit={hasFailed && !exists ? l.again : l.open}
      ready={exit !== undefined || doing === "address"}
      dismiss={t.close}
      onSubmit={hasFailed && !exists ? onBack : open}
      onClose={onClose}
    >
      {!hasFailed && (
        <div role="status">
          {!isDone && <p>{step}</p>}
          {isDone && (
            <Alert
              isInline
              variant={reached ? "success" : "warning"}
              title={reached ? l.ready(reached.address) : l.noAddress}
            />
          )}
        </div>
      )}
      {!hasFailed && !isDone && (
        <>
          <div className="kv-sending">
            <progress value={progress === 1 ? undefined : progress} aria-label={step} />
          </div>
          <p className="kv-quiet">{l.goesOn}</p>
        </>
      )}
      {isDone && reached?.way && (
        <ClipboardCopy isReadOnly hoverTip={t.account.copy} clickTip={t.account.copied} textAriaLabel={l.way}>
          {reached.way}
        </ClipboardCopy>
      )}
      {isDone && privateNetwork && <p>{l.isPrivate(privateNetwork.name)}</p>}
    </Dialog>
  );
}
