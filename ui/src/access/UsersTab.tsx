/** Users and rights → Users: the users and their groups. */

import {
  addEntry,
  changeEntry,
  removeEntry,
  ROOT,
  setPassword,
  unlockFactor,
  useGroups,
  useUsers,
  type Group,
  type User,
} from "../api/access";
import { mustConfirm } from "../api/account";
import { useRealms } from "../api/live";
import { useRights } from "../api/rights";
import { useAdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { plain } from "../shell/fields";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { wide } from "../shell/Table";
import {
  withoutDefaults,
  changed,
  dayOf,
  filled,
  itemsOf,
  valuesOf,
  withExpiry,
  type Values,
} from "../shell/values";
import { StateText } from "../tree/icons";
import type { Cluster } from "../tree/model";
import { hasExpired, manages, managesGroup, realmOf } from "./model";
import { EffectiveDialog, Expiry, useOwnId } from "./parts";

/** The realm whose passwords the cluster keeps. */
const OWN_REALM = "pve";
const STATE_COLOURS = { active: "online", disabled: "stopped", expired: "offline", locked: "paused" };

export function UsersTab({ cluster }: { cluster: Cluster }) {
  return (
    <div className="kv-stack">
      <Users cluster={cluster} />
      <Groups cluster={cluster} />
    </div>
  );
}

function Users({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const may = useRights();
  const me = useOwnId();
  const refusal = useChangeRefusal(cluster);
  const users = useUsers();
  const { dialog, open, close } = useDialog();
  const stateOf = (user: User) => {
    if (!user.enable) return "disabled";
    if (hasExpired(user.expire, users.dataUpdatedAt)) return "expired";
    return user["totp-locked"] ? "locked" : "active";
  };
  const actions = (user: User) => {
    const { userid } = user;
    const notManaged = manages(may, user)
      ? refusal("/access/groups/*", "User.Modify")
      : t.rights.lacks("User.Modify");
    const refused = userid === ROOT && me !== ROOT ? a.users.onlyRoot : notManaged;
    const notAllocated = refused ?? refusal(`/access/realm/${realmOf(userid)}`, "Realm.AllocateUser");
    return [
      { name: t.ha.edit, refused, run: () => open(<UserDialog user={user} onClose={close} />) },
      realmOf(userid) === OWN_REALM && {
        name: a.users.setPassword,
        refused: userid === me ? undefined : notAllocated,
        run: () => open(<PasswordDialog userid={userid} onClose={close} />),
      },
      user["totp-locked"] === 1 && {
        name: a.users.unlock,
        refused,
        run: () =>
          open(
            <ConfirmDialog
              title={a.users.unlockAsk(userid)}
              text={a.users.unlockText}
              submit={a.users.unlock}
              run={() => unlockFactor(userid)}
              onClose={close}
            />,
          ),
      },
      {
        name: a.effective,
        refused: userid === me || may("/access", "Sys.Audit") ? undefined : t.rights.lacks("Sys.Audit"),
        run: () => open(<EffectiveDialog id={userid} onClose={close} />),
      },
      userid !== ROOT && {
        name: t.account.remove,
        refused: notAllocated,
        run: () =>
          open(
            <ConfirmDialog
              title={a.removeAsk(userid)}
              text={a.users.removeText}
              affects={{ type: "user", id: userid }}
              run={() => removeEntry("users", userid)}
              onClose={close}
            />,
          ),
      },
    ];
  };
  return (
    <>
      <ListPanel
        title={t.tab.users}
        text={a.users.text}
        list={users}
        nameOf={({ userid }) => userid}
        columns={[
          [t.column.user, ({ userid }) => userid],
          [wide(t.column.name), ({ firstname, lastname }) => [firstname, lastname].filter(Boolean).join(" ")],
          [wide(a.users.email), ({ email }) => email],
          [a.groups.title, ({ groups }) => itemsOf(groups).join(", ")],
          [
            wide(a.expires),
            ({ expire }) => expire || undefined,
            ({ expire }) => <Expiry expire={expire} nowMs={users.dataUpdatedAt} />,
          ],
          [
            t.column.state,
            (user) => a.users.states[stateOf(user)],
            (user) => <StateText state={STATE_COLOURS[stateOf(user)]} text={a.users.states[stateOf(user)]} />,
          ],
        ]}
        add={{
          refused:
            refusal("/access/groups/*", "User.Modify") ?? refusal("/access/realm/*", "Realm.AllocateUser"),
          run: () => open(<UserDialog onClose={close} />),
        }}
        actions={actions}
      />
      {dialog}
    </>
  );
}

/** Adds a user, or changes `user`. It offers only the realms and groups that the administrator manages. */
function UserDialog({ user, onClose }: { user?: User; onClose: () => void }) {
  const t = useText();
  const a = useAdminText();
  const may = useRights();
  const realms = (useRealms().data ?? []).filter(({ realm }) =>
    may(`/access/realm/${realm}`, "Realm.AllocateUser"),
  );
  const groups = (useGroups().data ?? []).map(({ groupid }) => groupid).filter((id) => managesGroup(may, id));
  const needsGroup = !may("/access/groups", "User.Modify");
  const initial: Values = user
    ? {
        ...valuesOf(user),
        expire: dayOf(user.expire),
        groups: itemsOf(user.groups)
          .filter((id) => managesGroup(may, id))
          .join(),
      }
    : {
        realm: (realms.find(({ realm }) => realm === OWN_REALM) ?? realms[0])?.realm ?? "",
        groups: needsGroup && groups.length === 1 ? groups.join() : "",
        enable: "1",
      };
  const save = ({ userid = "", realm = "", ...values }: Values) => {
    if (user) return changeEntry("users", user.userid, withExpiry(changed(initial, values)));
    const id = userid.endsWith(`@${realm}`) ? userid : `${userid}@${realm}`;
    return addEntry("users", { userid: id, ...withExpiry(withoutDefaults(filled(values), { enable: "1" })) });
  };
  return (
    <FormDialog
      title={user ? a.editOf(user.userid) : a.users.add}
      submit={user ? t.ha.save : t.ha.add}
      initial={initial}
      fields={({ realm }) => [
        !user && { name: "userid", label: t.login.username, isRequired: true },
        !user && {
          name: "realm",
          label: t.login.realm,
          kind: "select",
          options: realms.map((row) => ({
            value: row.realm,
            label: `${row.realm} (${row.comment})`,
          })),
          hint: realm === OWN_REALM ? undefined : realm === "pam" ? a.users.pamHint : a.users.realmHint,
          isRequired: true,
        },
        realm === OWN_REALM && {
          name: "password",
          label: t.login.password,
          kind: "secret",
          hint: a.users.passwordHint,
        },
        groups.length > 0 && {
          name: "groups",
          label: a.groups.title,
          kind: "list",
          options: plain(groups),
          isRequired: needsGroup,
        },
        { name: "email", label: a.users.email },
        { name: "enable", label: a.users.enable, kind: "check" },
        { name: "firstname", label: a.users.firstname, isRare: !user },
        { name: "lastname", label: a.users.lastname, isRare: !user },
        { name: "expire", label: a.expires, kind: "date", hint: a.expiresHint, isRare: !user },
        { name: "comment", label: t.ha.comment, isRare: !user },
      ]}
      save={save}
      onClose={onClose}
    />
  );
}

function PasswordDialog({ userid, onClose }: { userid: string; onClose: () => void }) {
  const t = useText();
  const a = useAdminText();
  const me = useOwnId();
  return (
    <FormDialog
      title={a.users.passwordOf(userid)}
      submit={t.ha.save}
      initial={{}}
      fields={() => [
        {
          name: "password",
          label: t.account.fresh,
          kind: "secret",
          hint: a.users.passwordHint,
          isRequired: true,
        },
        { name: "again", label: t.account.again, kind: "secret", isRequired: true },
        mustConfirm(me) && {
          name: "confirmation-password",
          label: t.account.confirm,
          kind: "secret",
          isRequired: true,
        },
      ]}
      save={({ again, ...values }) =>
        again === values.password ? setPassword(userid, values) : Promise.reject(new Error(t.account.differ))
      }
      onClose={onClose}
    >
      <p>{a.users.logsOut}</p>
    </FormDialog>
  );
}

function Groups({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const refused = useChangeRefusal(cluster)("/access/groups", "Group.Allocate");
  const groups = useGroups();
  const { dialog, open, close } = useDialog();
  const edit = (group?: Group) =>
    open(
      <FormDialog
        title={group ? a.editOf(group.groupid) : a.groups.add}
        submit={group ? t.ha.save : t.ha.add}
        initial={valuesOf(group ?? {})}
        fields={() => [
          !group && { name: "groupid", label: t.column.name, isRequired: true },
          { name: "comment", label: t.ha.comment },
        ]}
        save={(values) =>
          group ? changeEntry("groups", group.groupid, values) : addEntry("groups", filled(values))
        }
        onClose={close}
      />,
    );
  const remove = ({ groupid }: Group) =>
    open(
      <ConfirmDialog
        title={a.removeAsk(groupid)}
        text={a.groups.removeText}
        affects={{ type: "group", id: groupid }}
        run={() => removeEntry("groups", groupid)}
        onClose={close}
      />,
    );
  return (
    <>
      <ListPanel
        title={a.groups.title}
        text={a.groups.text}
        empty={a.groups.none}
        list={groups}
        nameOf={({ groupid }) => groupid}
        columns={[
          [t.column.name, ({ groupid }) => groupid],
          [a.groups.members, ({ users }) => itemsOf(users).join(", ")],
          [wide(t.ha.comment), ({ comment }) => comment],
        ]}
        add={{ refused, run: () => edit() }}
        actions={(group) => [
          { name: t.ha.edit, refused, run: () => edit(group) },
          { name: t.account.remove, refused, run: () => remove(group) },
        ]}
      />
      {dialog}
    </>
  );
}
