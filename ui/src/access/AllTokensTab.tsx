/** Users and rights → API tokens: the tokens of all users whom the administrator may see, with their rights. */

import { useState } from "react";
import {
  changeToken,
  createToken,
  deleteToken,
  grant,
  ROOT,
  useGrants,
  useUsers,
  type Token,
  type User,
} from "../api/access";
import { useRights } from "../api/rights";
import { useAdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { plain } from "../shell/fields";
import { Failure, ShownOnce } from "../shell/form";
import { ConfirmDialog, FormDialog, type FieldSpec } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { wide } from "../shell/Table";
import { withoutDefaults, changed, dayOf, filled, valuesOf, withExpiry, type Values } from "../shell/values";
import type { Cluster } from "../tree/model";
import { useGrantFields } from "./grantFields";
import { grantOf, manages } from "./model";
import { EffectiveDialog, Expiry, IDLE, useOwnId } from "./parts";
import { GrantDialog } from "./PermissionsTab";

interface Row extends Token {
  user: User;
  /** The full name, USER!TOKEN. */
  id: string;
}

interface Created {
  id: string;
  secret: string;
  /** Why the token did not get its role. */
  failure?: string;
}

export function AllTokensTab({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const may = useRights();
  const me = useOwnId();
  const notGranting = useChangeRefusal(cluster)("/*", "Permissions.Modify");
  const users = useUsers();
  const grants = useGrants().data;
  const { dialog, open, close } = useDialog();
  const [created, setCreated] = useState<Created>();
  const rows = users.data?.flatMap((user) =>
    (user.tokens ?? []).map((token): Row => ({ ...token, user, id: `${user.userid}!${token.tokenid}` })),
  );
  const mayChange = (user: User) => user.userid === me || (user.userid !== ROOT && manages(may, user));
  const noQuorum = cluster.quorate ? undefined : t.quorum.actionRefused;
  const rightsOf = ({ id, privsep }: Row) => {
    if (!privsep) return t.account.usersRights;
    const own = (grants ?? []).filter(({ type, ugid }) => type === "token" && ugid === id);
    if (own.length > 0) return own.map(({ roleid, path }) => a.tokens.roleOn(roleid, path)).join(", ");
    return grants && may("/access", "Sys.Audit", "Permissions.Modify")
      ? a.tokens.noRole
      : t.account.ownRights;
  };
  const actions = (row: Row) => {
    const { id, user, tokenid } = row;
    const refused = mayChange(user)
      ? noQuorum
      : user.userid === ROOT
        ? a.users.onlyRoot
        : t.rights.lacks("User.Modify");
    return [
      { name: t.ha.edit, refused, run: () => open(<EditDialog row={row} onClose={close} />) },
      row.privsep === 1 && {
        name: a.grants.add,
        refused: notGranting,
        run: () => open(<GrantDialog cluster={cluster} who={id} onClose={close} />),
      },
      {
        name: a.effective,
        refused: user.userid === me || may("/access", "Sys.Audit") ? undefined : t.rights.lacks("Sys.Audit"),
        run: () => open(<EffectiveDialog id={id} onClose={close} />),
      },
      {
        name: t.account.remove,
        refused,
        run: () =>
          open(
            <ConfirmDialog
              title={a.removeAsk(id)}
              text={a.tokens.removeText}
              affects={{ type: "token", id: `${user.userid}!${tokenid}` }}
              run={() => deleteToken(user.userid, tokenid)}
              onClose={close}
            />,
          ),
      },
    ];
  };
  const owners = users.data?.filter(mayChange).map(({ userid }) => userid) ?? [me];
  return (
    <>
      <ListPanel
        title={t.tab.tokens}
        text={a.tokens.text}
        empty={a.tokens.none}
        list={{ data: rows, error: users.error }}
        nameOf={({ id }) => id}
        columns={[
          [t.account.token, ({ id }) => id],
          [t.account.rights, rightsOf],
          [
            wide(a.expires),
            ({ expire }) => expire || undefined,
            ({ expire }) => <Expiry expire={expire} nowMs={users.dataUpdatedAt} />,
          ],
          [wide(t.ha.comment), ({ comment }) => comment],
        ]}
        add={{
          refused: noQuorum,
          run: () =>
            open(<AddDialog cluster={cluster} owners={owners} onCreated={setCreated} onClose={close} />),
        }}
        actions={actions}
      />
      {dialog ??
        (created && (
          <Dialog title={created.id} attempt={IDLE} onClose={() => setCreated(undefined)}>
            <ShownOnce
              title={t.account.secretOf(created.id)}
              text={created.secret}
              label={t.account.secret}
            />
            <Failure text={created.failure && a.tokens.grantFailed(created.failure)} />
          </Dialog>
        ))}
    </>
  );
}

function useTokenFields(): Record<"privsep" | "expire" | "comment", FieldSpec> {
  const t = useText();
  const a = useAdminText();
  return {
    privsep: { name: "privsep", label: t.account.privsep, kind: "check", hint: t.account.privsepText },
    expire: { name: "expire", label: a.expires, kind: "date", hint: a.expiresHint },
    comment: { name: "comment", label: t.ha.comment },
  };
}

interface AddProps {
  cluster: Cluster;
  owners: readonly string[];
  onCreated: (created: Created) => void;
  onClose: () => void;
}

function AddDialog({ cluster, owners, onCreated, onClose }: AddProps) {
  const t = useText();
  const a = useAdminText();
  const me = useOwnId();
  const mayGrant = useRights()("/*", "Permissions.Modify");
  const own = useTokenFields();
  const { fields, defaults } = useGrantFields(cluster);
  const save = async (values: Values) => {
    const { userid = "", tokenid = "", privsep = "", expire = "", comment = "" } = values;
    const answer = await createToken(
      userid,
      tokenid,
      withExpiry(withoutDefaults(filled({ privsep, expire, comment }), { privsep: "1" })),
    );
    const created = { id: answer["full-tokenid"], secret: answer.value };
    try {
      if (values.roles !== undefined) await grant(grantOf({ ...values, who: created.id }));
      onCreated(created);
    } catch (error) {
      onCreated({ ...created, failure: (error as Error).message }); // The secret is never shown again.
    }
  };
  return (
    <FormDialog
      title={t.account.addToken}
      submit={t.ha.add}
      initial={{ ...defaults, userid: me, privsep: "1" }}
      fields={(values) => [
        { name: "tokenid", label: t.column.name, isRequired: true },
        {
          name: "userid",
          label: t.column.user,
          kind: "select",
          options: plain(owners),
          isDisabled: owners.length === 1,
        },
        mayGrant ? own.privsep : { ...own.privsep, hint: `${t.account.privsepText} ${a.tokens.askAdmin}` },
        ...(mayGrant && values.privsep === "1" ? fields(values) : []),
        { ...own.expire, isRare: true },
        { ...own.comment, isRare: true },
      ]}
      save={save}
      onClose={onClose}
    />
  );
}

function EditDialog({ row, onClose }: { row: Row; onClose: () => void }) {
  const t = useText();
  const a = useAdminText();
  const own = useTokenFields();
  const initial = { ...valuesOf(row), expire: dayOf(row.expire) };
  return (
    <FormDialog
      title={a.editOf(row.id)}
      submit={t.ha.save}
      initial={initial}
      fields={() => Object.values(own)}
      save={(values) => changeToken(row.user.userid, row.tokenid, withExpiry(changed(initial, values)))}
      onClose={onClose}
    />
  );
}
