/** The requests for mappings, and for the PCI devices of a node. */

import type { Row } from "./answers";
import type { Parameters } from "./client";
import { callAndRefresh, useLive } from "./live";
import { on } from "./topics";

export const MAPPING_KINDS = ["pci", "usb", "dir"] as const;
export type MappingKind = (typeof MAPPING_KINDS)[number];
export type Mapping = Row<"/cluster/mapping/pci">;
export type PciDevice = Row<"/nodes/{}/hardware/pci">;

const NONE: never[] = [];

/** The three kinds have the same methods and answers, so those of one kind give the types. */
const pathOf = (kind: MappingKind) => `/cluster/mapping/${kind}` as "/cluster/mapping/pci";

export const useMappings = (kind: MappingKind, enabled = true) =>
  useLive(["mappings", kind], pathOf(kind), [on.file("mapping/"), on.time], { missing: NONE, enabled });
export const addMapping = (kind: MappingKind, settings: Parameters) =>
  callAndRefresh("POST", pathOf(kind), settings);
export const changeMapping = (kind: MappingKind, id: string, changes: Parameters) =>
  callAndRefresh("PUT", `${pathOf(kind)}/${encodeURIComponent(id)}`, changes);
export const removeMapping = (kind: MappingKind, id: string) =>
  callAndRefresh("DELETE", `${pathOf(kind)}/${encodeURIComponent(id)}`);

export const usePciDevices = (node: string, enabled = true) =>
  useLive(["pci", node], `/nodes/${encodeURIComponent(node)}/hardware/pci`, [on.time], {
    missing: NONE,
    enabled,
  });
