/** Lists the realms, and adds, changes and removes them. */

import { useDigest } from "../api/digest";
import { useRealms } from "../api/live";
import { addRealm, changeRealm, readRealm, realmPath, removeRealm } from "../api/realms";
import type { Realm } from "../api/types";
import { useAdminText, type AdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { toOptions } from "../shell/fields";
import { Failure, useAttempt } from "../shell/form";
import { ConfirmDialog, FormDialog, type FieldSpec } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { wide } from "../shell/Table";
import { withoutDefaults, changed, filled, valuesOf, withDelete, type Values } from "../shell/values";
import { StateText } from "../tree/icons";
import type { Cluster } from "../tree/model";

const NEW_TYPES = ["ldap", "ad", "openid"];
const DEFAULTS = { type: "ldap", mode: "ldaps", verify: "1", user_attr: "uid", "username-claim": "username" };

export function RealmList({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAdminText();
  const refused = useChangeRefusal(cluster)("/access/realm", "Realm.Allocate");
  const realms = useRealms();
  const { failure, attempt } = useAttempt();
  const { dialog, open, close } = useDialog();
  const edit = async (realm: string) =>
    open(<RealmDialog stored={{ ...valuesOf(await readRealm(realm)), realm }} onClose={close} />);
  const remove = (realm: string) =>
    open(
      <ConfirmDialog
        title={a.removeAsk(realm)}
        text={a.realms.removeText}
        affects={{ type: "realm", id: realm }}
        run={() => removeRealm(realm)}
        onClose={close}
      />,
    );
  const drawName = (row: Realm) => (
    <>
      {row.realm} {row.default === 1 && <StateText state="stopped" text={a.realms.preselected} />}
    </>
  );
  return (
    <>
      <Failure text={failure} />
      <ListPanel
        title={t.tab.realms}
        text={a.realms.text}
        list={realms}
        nameOf={({ realm }) => realm}
        columns={[
          [t.realms.realm, ({ realm }) => realm, drawName],
          [t.realms.type, ({ type }) => t.realms.types[type] ?? type],
          [wide(a.realms.labels.comment), ({ comment }) => comment],
        ]}
        add={{ refused, run: () => open(<RealmDialog onClose={close} />) }}
        actions={({ realm, type }) => [
          { name: t.ha.edit, refused, run: () => void attempt(() => edit(realm)) },
          type !== "pam" && type !== "pve" && { name: t.account.remove, refused, run: () => remove(realm) },
        ]}
      />
      {dialog}
    </>
  );
}

/** Adds a realm, or changes the one whose settings are `stored`. */
function RealmDialog({ stored, onClose }: { stored?: Values; onClose: () => void }) {
  const t = useText();
  const a = useAdminText();
  const name = stored?.realm;
  const withDigest = useDigest(name ? realmPath(name) : undefined, stored?.digest);
  const initial: Values = stored ? { mode: stored.secure === "1" ? "ldaps" : "ldap", ...stored } : DEFAULTS;
  const save = (values: Values) => {
    if (name === undefined)
      return addRealm(withoutDefaults(filled(values), { mode: DEFAULTS.mode, verify: DEFAULTS.verify }));
    const changes = changed(initial, values);
    const withoutAccount: Values = changes.bind_dn === "" ? { password: "" } : {};
    return withDigest((digest) =>
      changeRealm(name, { ...withDelete({ ...changes, ...withoutAccount }), digest }),
    );
  };
  const types = NEW_TYPES.map((value) => ({ value, label: t.realms.types[value] ?? value }));
  return (
    <FormDialog
      title={name ? a.editOf(name) : a.realms.add}
      submit={name ? t.ha.save : t.ha.add}
      initial={{ ...initial, "check-connection": "1" }}
      fields={(values) => [
        !stored && { name: "type", label: t.realms.type, kind: "select", options: types },
        !stored && { name: "realm", label: t.column.name, hint: a.realms.nameHint, isRequired: true },
        ...settingsFor(values, stored === undefined, a),
      ]}
      save={save}
      onClose={onClose}
    />
  );
}

/** Returns the fields for the type of realm in `values`. */
function settingsFor(
  { type = "", mode, tfa = "" }: Values,
  isNew: boolean,
  { realms }: AdminText,
): (FieldSpec | false)[] {
  const field = (name: keyof typeof realms.labels, more: Partial<FieldSpec> = {}) => ({
    name,
    label: realms.labels[name],
    ...more,
  });
  const needed = (placeholder: string) => ({ isRequired: true, placeholder });
  const secret = { kind: "secret", hint: isNew ? undefined : realms.keepSecret } as const;
  const rare = { isRare: true };
  const factors = [
    { value: "", label: realms.factorOptional },
    { value: tfa === "" ? "type=oath" : tfa, label: realms.factorDemanded },
  ];
  const common = [
    field("comment"),
    field("default", { kind: "check" }),
    field("tfa", { kind: "select", options: factors, hint: tfa === "" ? undefined : realms.factorHint }),
  ];
  const check = field("check-connection", { kind: "check" });
  if (type === "openid")
    return [
      field("issuer-url", needed("https://login.example.com/realms/corp")),
      field("client-id", {
        isRequired: true,
        hint: realms.redirect(`${location.origin}${location.pathname}`),
      }),
      field("client-key", secret),
      isNew && field("username-claim", { hint: realms.claimHint }),
      field("autocreate", { kind: "check" }),
      ...common,
      check,
      field("scopes", { ...rare, placeholder: "email profile" }),
      field("groups-claim", rare),
      field("groups-autocreate", { ...rare, kind: "check" }),
      field("groups-overwrite", { ...rare, kind: "check" }),
    ];
  if (type !== "ldap" && type !== "ad") return common;
  const isEncrypted = mode !== "ldap";
  return [
    field("server1", needed("ldap.example.com")),
    type === "ad" && field("domain", needed("corp.example.com")),
    field("base_dn", type === "ad" ? rare : needed("dc=example,dc=com")),
    type === "ldap" && field("user_attr", { isRequired: true }),
    field("mode", {
      kind: "select",
      options: toOptions(realms.modes),
      hint: isEncrypted ? undefined : realms.unencrypted,
    }),
    isEncrypted && field("verify", { kind: "check" }),
    field("bind_dn", { hint: realms.bindHint }),
    field("password", secret),
    ...common,
    check,
    field("server2", rare),
    field("port", { ...rare, kind: "whole", placeholder: mode === "ldaps" ? "636" : "389" }),
    isEncrypted && field("capath", { ...rare, placeholder: "/etc/ssl/certs" }),
    field("filter", rare),
    field("group_filter", rare),
  ];
}
