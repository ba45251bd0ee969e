/** The fields that choose a path and a role. The dialogs for permissions and for new tokens share them. */

import { useRoles } from "../api/access";
import { useNetworks } from "../api/networks";
import { usePools } from "../api/pools";
import { useRights } from "../api/rights";
import { useAdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { plain } from "../shell/fields";
import type { FieldSpec } from "../shell/FormDialog";
import { itemsOf, type Values } from "../shell/values";
import { labelOf, type Cluster } from "../tree/model";
import { OTHER } from "./model";

/** Returns the names of the paths that the page knows, such as "VM 100 web" for `/vms/100`. */
export function usePathNames({ guests, nodes }: Cluster): ReadonlyMap<string, string> {
  const t = useText();
  const a = useAdminText();
  const pools = usePools().data ?? [];
  const networks = useNetworks().data ?? [];
  const storages = nodes.flatMap((node) => node.storages);
  return new Map([
    ...Object.entries(a.grants.paths),
    ...pools.map(({ poolid }) => [`/pool/${poolid}`, `${t.pools.pool} ${poolid}`] as const),
    ...storages.map(({ name }) => [`/storage/${name}`, `${t.column.storage} ${name}`] as const),
    ...networks.map(({ zone, name }) => [`/sdn/zones/${zone}/${name}`, `${t.tab.network} ${name}`] as const),
    ...nodes.map(({ name }) => [`/nodes/${name}`, `${t.node} ${name}`] as const),
    ...guests.map(
      (guest) => [`/vms/${guest.vmid}`, `${t.guestTypes[guest.type]} ${labelOf(guest)}`] as const,
    ),
  ]);
}

/** Returns the fields and their defaults. They list the paths on which the user may grant roles. */
export function useGrantFields(cluster: Cluster) {
  const a = useAdminText();
  const may = useRights();
  const roles = useRoles().data ?? [];
  const places = [...usePathNames(cluster)]
    .filter(([path]) => may(path, "Permissions.Modify"))
    .map(([path, name]) => ({ value: path, label: name }));
  const fields = ({ place, roles: role = "" }: Values): (FieldSpec | false)[] => [
    {
      name: "place",
      label: a.grants.where,
      kind: "select",
      options: [...places, { value: OTHER, label: a.grants.otherPath }],
    },
    place === OTHER && {
      name: "path",
      label: a.grants.path,
      placeholder: "/access/groups/sales",
      isRequired: true,
    },
    {
      name: "roles",
      label: a.grants.role,
      kind: "select",
      options: plain(roles.map(({ roleid }) => roleid)),
      hint: a.roles.meanings[role] ?? itemsOf(roles.find(({ roleid }) => roleid === role)?.privs).join(", "),
    },
  ];
  return { fields, defaults: { place: places[0]?.value ?? OTHER, roles: "PVEAuditor", propagate: "1" } };
}
