/** The dialog that runs an OCI image. It first pulls the image, and then proposes what the image declares. */

import { useEffect, useRef, useState, type ReactNode } from "react";
import { Alert } from "@patternfly/react-core";
import { ApiError } from "../api/client";
import { describeImage, fetchImage, launchApplication, succeeds, type ImageFacts } from "../api/containers";
import { nextId } from "../api/guest";
import { usePools } from "../api/pools";
import { useRights } from "../api/rights";
import { useContainerText } from "../i18n/containers";
import { useText } from "../i18n/text";
import { plain } from "../shell/fields";
import { FormDialog, type FieldSpec } from "../shell/FormDialog";
import { useIsPhone } from "../shell/phone";
import { goTo } from "../shell/route";
import type { Values } from "../shell/values";
import { withoutDefaults } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import { imageName, launchOf } from "./application";
import { useFields } from "./fields";
import { isStatic } from "./model";

interface Props {
  cluster: Cluster;
  node: string;
  /** The volume of an image's archive. */
  source?: string | undefined;
  onClose: () => void;
  children: ReactNode;
}

/** What the server gives an application. */
const USUAL = { disk: "8", memory: "1024", onboot: "1", start: "1" };
const { disk, ...SHOWN } = USUAL;
const DEFAULTS = { ...SHOWN, gib: disk, ip: "dhcp" };

export function ApplicationDialog({ cluster, node: firstNode, source = "", onClose, children }: Props) {
  const t = useText();
  const { application: c } = useContainerText();
  const { follow } = useTaskFocus();
  const [node, setNode] = useState(firstNode);
  const [image, setImage] = useState(source);
  const [known, setKnown] = useState<{ key: string; facts: ImageFacts & { notPulled?: string } }>();
  const [pulling, setPulling] = useState<string>();
  const key = `${node} ${imageName(image)}`;
  const facts = known?.key === key ? known.facts : undefined;
  const { fields, proposed } = useFormFields(cluster, node, facts, pulling);
  const isOpen = useRef(true);
  const staysOpen = useRef(false);
  useEffect(() => {
    isOpen.current = true;
    const show = (found: ImageFacts) => setKnown({ key: `${firstNode} ${source}`, facts: found });
    if (source !== "") describeImage(firstNode, source).then(show, () => undefined); // "Next" says why
    return () => void (isOpen.current = false);
  }, [firstNode, source]);
  const look = async () => {
    const found = await fetchImage(node, imageName(image), () => isOpen.current, setPulling).finally(() =>
      setPulling(undefined),
    );
    setKnown({ key, facts: found });
    staysOpen.current = true;
  };
  const launch = async (values: Values) => {
    const vmid = values.vmid || (await nextId());
    const upid = await launchApplication(node, withoutDefaults(launchOf({ ...values, vmid }), USUAL));
    try {
      if (!(await succeeds(node, upid, () => isOpen.current))) return;
    } catch (error) {
      // After a crash the container exists, and its summary quotes the log.
      if (!(error instanceof ApiError && error.coded?.code === "application-failed")) throw error;
    }
    follow(upid);
    goTo({ view: "guest", vmid: Number(vmid) });
  };
  return (
    <FormDialog
      title={t.containers.create}
      submit={facts ? t.wizard.create : t.wizard.next}
      large
      initial={{ ...DEFAULTS, ...proposed, node, image }}
      fields={fields}
      save={facts ? launch : look}
      onEdit={(name, value) => (name === "node" ? setNode(value) : name === "image" && setImage(value))}
      onClose={() => (staysOpen.current ? (staysOpen.current = false) : onClose())}
    >
      {children}
      {!facts && <p className="kv-quiet">{c.intro}</p>}
      {facts?.notPulled && (
        <Alert isInline variant="warning" title={c.notPulled}>
          {facts.notPulled}
        </Alert>
      )}
    </FormDialog>
  );
}

function useFormFields(cluster: Cluster, node: string, facts?: ImageFacts, pulling?: string) {
  const t = useText();
  const { application: c, create, pull } = useContainerText();
  const may = useRights();
  const { fields: shared, proposed, isPrivate } = useFields(node);
  const nodes = cluster.nodes.filter(({ state }) => state !== "offline").map(({ name }) => name);
  const pools = (usePools().data ?? [])
    .map(({ poolid }) => poolid)
    .filter((pool) => may(`/pool/${pool}`, "VM.Allocate"));
  const isWide = !useIsPhone();
  const [half, rare] = [{ isHalf: true }, { isRare: true }];
  const hint = pulling === undefined ? facts?.reference || pull.imageHint : c.pulling(pulling);
  const first: (FieldSpec | false)[] = [
    { name: "image", label: pull.image, hint, isRequired: true, isHalf: isWide && nodes.length > 1 },
    nodes.length > 1 && {
      name: "node",
      label: t.node,
      kind: "select",
      options: plain(nodes),
      isHalf: isWide,
    },
  ];
  const rest = ({ ip, bridge }: Values): (FieldSpec | false)[] => [
    { name: "hostname", label: t.options.names.hostname, ...half },
    shared.bridge,
    { name: "env", label: c.variables, kind: "lines", hint: c.variablesHint, isHalf: isWide },
    { name: "volume", label: c.folders, kind: "lines", hint: c.foldersHint, isHalf: isWide },
    isPrivate(bridge) &&
      may("/sdn", "SDN.Allocate") && { name: "publish", label: c.ports, hint: c.portsHint },
    { name: "args", label: c.args, placeholder: facts?.args, hint: c.argsHint },
    shared.storage,
    shared.memory,
    { ...shared.gib, ...rare },
    { ...shared.cores, ...rare },
    { ...shared.ip, isDisabled: bridge === "", ...rare },
    isStatic(ip) && { ...shared.gw, ...rare },
    { name: "vmid", label: create.id, kind: "whole", placeholder: c.nextId, ...half, ...rare },
    pools.length > 0 && {
      name: "pool",
      label: t.pools.pool,
      kind: "select",
      options: [{ value: "", label: t.pools.without }, ...plain(pools)],
      ...half,
      ...rare,
    },
    { name: "onboot", label: c.onboot, kind: "check", ...rare },
    { name: "start", label: t.wizard.start, kind: "check", ...rare },
  ];
  return {
    fields: (values: Values) => (facts ? [...first, ...rest(values)] : first),
    proposed: {
      ...proposed,
      pool: (!may("/vms", "VM.Allocate") && pools[0]) || "",
      hostname: facts?.hostname ?? "",
      volume: facts?.volumes?.join("\n") ?? "",
      publish: facts?.publish?.join(", ") ?? "",
    },
  };
}
