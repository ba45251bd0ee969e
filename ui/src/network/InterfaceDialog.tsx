/** The form for a new or existing interface: its addresses, and the settings of its kind. */

import { useState } from "react";
import { changeInterface, makeInterface, type InterfaceRow } from "../api/network";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import type { ValueKind } from "../shell/reading";
import {
  BOND_MODES,
  createParameters,
  updateParameters,
  newForm,
  HASH_POLICIES,
  formOf,
  type CreatableType,
  type InterfaceForm,
} from "./model";

interface Props {
  node: string;
  rows: readonly InterfaceRow[];
  /** The kind of a new interface, or the existing interface. */
  subject: CreatableType | InterfaceRow;
  onClose: () => void;
}

export function InterfaceDialog({ node, rows, subject, onClose }: Props) {
  const t = useText();
  const row = typeof subject === "string" ? undefined : subject;
  const [form, setForm] = useState<InterfaceForm>(() =>
    typeof subject === "string" ? newForm(subject, rows) : formOf(subject),
  );
  const set = (changes: Partial<InterfaceForm>) => setForm({ ...form, ...changes });
  const { errors, attempt, ...state } = useAttempt(...Object.keys(form));
  const typeName = (t.network.types as Record<string, string>)[form.type] ?? form.type;
  const submit = () =>
    attempt(async () => {
      if (row) await changeInterface(node, row.iface, updateParameters(form, row));
      else await makeInterface(node, createParameters(form));
      onClose();
    });
  const textField = (
    key: keyof InterfaceForm,
    label: string,
    props: { hint?: string; holds?: ValueKind; placeholder?: string } = {},
  ) => (
    <Field
      id={key}
      label={label}
      value={String(form[key])}
      onChange={(value) => set({ [key]: value })}
      error={errors[key]}
      {...props}
    />
  );
  const texts = t.network;
  return (
    <Dialog
      title={row ? texts.editOf(row.iface) : texts.createOf(typeName)}
      attempt={state}
      submit={row ? t.hardware.save : texts.create}
      ready={form.iface.trim() !== ""}
      large
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!row && textField("iface", texts.name, { hint: texts.nameHints[form.type as CreatableType] })}
      {form.type === "vlan" && (
        <div className="kv-pair">
          {textField("vlan-raw-device", texts.raw, { placeholder: texts.fromName })}
          {textField("vlan-id", texts.tag, { holds: "whole", placeholder: texts.fromName })}
        </div>
      )}
      {form.type === "bond" && (
        <>
          {textField("slaves", texts.slaves)}
          <SelectField
            id="bond_mode"
            label={texts.mode}
            value={form.bond_mode}
            options={plain(BOND_MODES)}
            onChange={(bond_mode) => set({ bond_mode })}
            error={errors.bond_mode}
          />
          <div className="kv-pair">
            {textField("bond-primary", texts.primary)}
            <SelectField
              id="bond_xmit_hash_policy"
              label={texts.hash}
              value={form.bond_xmit_hash_policy}
              options={[{ value: "", label: texts.standard }, ...plain(HASH_POLICIES)]}
              onChange={(bond_xmit_hash_policy) => set({ bond_xmit_hash_policy })}
              error={errors.bond_xmit_hash_policy}
            />
          </div>
        </>
      )}
      <div className="kv-pair">
        {textField("cidr", texts.cidr, { hint: texts.cidrHint })}
        {textField("gateway", texts.gateway)}
      </div>
      <div className="kv-pair">
        {textField("cidr6", texts.cidr6)}
        {textField("gateway6", texts.gateway6)}
      </div>
      {form.type === "bridge" && (
        <>
          {textField("bridge_ports", texts.ports, { hint: texts.portsHint })}
          <CheckField
            id="bridge_vlan_aware"
            label={texts.vlanAware}
            description={texts.vlanAwareText}
            checked={form.bridge_vlan_aware}
            onChange={(bridge_vlan_aware) =>
              set({ bridge_vlan_aware, bridge_vids: bridge_vlan_aware ? form.bridge_vids : "" })
            }
          />
          {form.bridge_vlan_aware && textField("bridge_vids", texts.vids, { hint: texts.vidsHint })}
        </>
      )}
      <div className="kv-pair">
        {textField("mtu", texts.mtu, { holds: "whole", placeholder: "1500" })}
        {textField("comments", texts.comments)}
      </div>
      <CheckField
        id="autostart"
        label={texts.autostart}
        checked={form.autostart}
        onChange={(autostart) => set({ autostart })}
      />
    </Dialog>
  );
}
