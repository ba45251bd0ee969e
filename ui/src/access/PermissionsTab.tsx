/** Users and rights → Permissions: who has which role where, and the roles. */

import {
  addEntry,
  changeEntry,
  grant,
  removeEntry,
  revoke,
  useGrants,
  useGroups,
  useRoles,
  useUsers,
  type Grant,
  type Role,
} from "../api/access";
import { useAdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { plain } from "../shell/fields";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { wide } from "../shell/Table";
import { itemsOf, type Values } from "../shell/values";
import type { Cluster } from "../tree/model";
import { useGrantFields, usePathNames } from "./grantFields";
import { granteeOf, grantOf, keyOf, OTHER } from "./model";
import { IDLE } from "./parts";

export function PermissionsTab({ cluster }: { cluster: Cluster }) {
  return (
    <div className="kv-stack">
      <Grants cluster={cluster} />
      <Roles cluster={cluster} />
    </div>
  );
}

function Grants({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const refusal = useChangeRefusal(cluster);
  const grants = useGrants();
  const pathNames = usePathNames(cluster);
  const { dialog, open, close } = useDialog();
  const actions = (entry: Grant) => {
    const refused = refusal(entry.path, "Permissions.Modify");
    const text = a.grants.removeText(granteeOf(entry), entry.roleid, entry.path);
    return [
      {
        name: t.ha.edit,
        refused,
        run: () => open(<GrantDialog cluster={cluster} entry={entry} onClose={close} />),
      },
      {
        name: t.account.remove,
        refused,
        run: () =>
          open(
            <ConfirmDialog
              title={a.grants.removeAsk}
              text={text}
              run={() => revoke(entry)}
              onClose={close}
            />,
          ),
      },
    ];
  };
  const drawPath = ({ path, propagate }: Grant) => (
    <>
      {pathNames.get(path) ?? path} {!propagate && <span className="kv-quiet">{a.grants.notBelow}</span>}
    </>
  );
  return (
    <>
      <ListPanel
        title={t.tab.permissions}
        text={a.grants.text}
        empty={a.grants.none}
        list={grants}
        nameOf={keyOf}
        columns={[
          [a.grants.who, ({ type, ugid }) => (type === "group" ? a.groups.named(ugid) : ugid)],
          [a.grants.role, ({ roleid }) => roleid],
          [a.grants.where, ({ path }) => pathNames.get(path) ?? path, drawPath],
          [wide(a.grants.path), ({ path }) => path, ({ path }) => <span className="kv-mono">{path}</span>],
        ]}
        add={{
          refused: refusal("/*", "Permissions.Modify"),
          run: () => open(<GrantDialog cluster={cluster} onClose={close} />),
        }}
        actions={actions}
      />
      {dialog}
    </>
  );
}

interface GrantProps {
  cluster: Cluster;
  /** The permission to change. Without it, the dialog adds one. */
  entry?: Grant;
  /** The preselected user, group or token. */
  who?: string;
  onClose: () => void;
}

export function GrantDialog({ cluster, entry, who = "", onClose }: GrantProps) {
  const t = useText();
  const a = useAdminText();
  const { fields, defaults } = useGrantFields(cluster);
  const users = useUsers().data ?? [];
  const groups = useGroups().data ?? [];
  const grantees = [
    { value: "", label: t.hardware.choose },
    ...groups.map(({ groupid }) => ({ value: `@${groupid}`, label: a.groups.named(groupid) })),
    ...plain(
      users.flatMap(({ userid, tokens = [] }) => [
        userid,
        ...tokens.map(({ tokenid }) => `${userid}!${tokenid}`),
      ]),
    ),
    { value: OTHER, label: a.grants.somebodyElse },
  ];
  // The new permission comes first, so that a refusal leaves the old one in place.
  const save = async (values: Values) => {
    const next = grantOf(values);
    await grant(next);
    if (entry && keyOf(entry) !== keyOf(next)) await revoke(entry);
  };
  return (
    <FormDialog
      title={entry ? a.grants.edit : a.grants.add}
      submit={entry ? t.ha.save : t.ha.add}
      initial={
        entry
          ? {
              who: granteeOf(entry),
              place: entry.path,
              roles: entry.roleid,
              propagate: String(entry.propagate),
            }
          : { ...defaults, who }
      }
      fields={(values) => [
        { name: "who", label: a.grants.who, kind: "select", options: grantees, isRequired: true },
        values.who === OTHER && {
          name: "users",
          label: t.column.name,
          hint: a.grants.nameHint,
          isRequired: true,
        },
        ...fields(values),
        { name: "propagate", label: a.grants.propagate, kind: "check" },
      ]}
      save={save}
      onClose={onClose}
    />
  );
}

function Roles({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const refused = useChangeRefusal(cluster)("/access", "Sys.Modify");
  const { data, error } = useRoles();
  const { dialog, open, close } = useDialog();
  const privileges = [...new Set(data?.flatMap(({ privs }) => itemsOf(privs)))].sort();
  const listOf = ({ privs }: Role) => itemsOf(privs).join(", ");
  const edit = (privs: string, roleid?: string) =>
    open(
      <FormDialog
        title={roleid ? a.editOf(roleid) : a.roles.add}
        submit={roleid ? t.ha.save : t.ha.add}
        large
        initial={{ privs }}
        fields={() => [
          !roleid && { name: "roleid", label: t.column.name, isRequired: true },
          { name: "privs", label: a.roles.privileges, kind: "list", options: plain(privileges) },
        ]}
        save={(values) => (roleid ? changeEntry("roles", roleid, values) : addEntry("roles", values))}
        onClose={close}
      />,
    );
  const show = (role: Role) =>
    open(
      <Dialog title={role.roleid} attempt={IDLE} onClose={close}>
        <p>{listOf(role) || a.roles.meanings.NoAccess}</p>
      </Dialog>,
    );
  const remove = ({ roleid }: Role) =>
    open(
      <ConfirmDialog
        title={a.removeAsk(roleid)}
        text={a.roles.removeText}
        affects={{ type: "role", id: roleid }}
        run={() => removeEntry("roles", roleid)}
        onClose={close}
      />,
    );
  return (
    <>
      <ListPanel
        title={a.roles.title}
        list={{ data: data?.toSorted((x, y) => (x.special ?? 0) - (y.special ?? 0)), error }}
        nameOf={({ roleid }) => roleid}
        columns={[
          [t.column.name, ({ roleid }) => roleid],
          [a.roles.allows, (role) => a.roles.meanings[role.roleid] ?? listOf(role)],
          [wide(t.fact.kind), ({ special }) => (special ? a.roles.builtIn : a.roles.custom)],
        ]}
        add={{ refused, run: () => edit("") }}
        actions={(role) => [
          role.special
            ? { name: a.roles.show, run: () => show(role) }
            : { name: t.ha.edit, refused, run: () => edit(role.privs, role.roleid) },
          { name: a.roles.copy, refused, run: () => edit(role.privs) },
          !role.special && { name: t.account.remove, refused, run: () => remove(role) },
        ]}
      />
      {dialog}
    </>
  );
}
