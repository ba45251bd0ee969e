/** The form for a new or existing interface: its addresses, and the settings of its kind. */

import { useState } from "react";
import { changeInterface, makeInterface, type InterfaceRow } from "../api/network";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import type { Holds } from "../shell/reading";
import { BOND_MODES, creation, edit, firstForm, HASHES, formOf, type Made, type InterfaceForm } from "./model";

interface Props {
  node: string;
  rows: readonly InterfaceRow[];
  /** The kind of a new interface, or the existing interface. */
  wanted: Made | InterfaceRow;
  onClose: () => void;
}

export function InterfaceDialog({ node, rows, wanted, onClose }: Props) {
  const t = useText();
  const row = typeof wanted === "string" ? undefined : wanted;
  const [form, setForm] = useState<InterfaceForm>(() => (typeof wanted === "string" ? firstForm(wanted, rows) : formOf(wanted)));
  const set = (part: Partial<InterfaceForm>) => setForm({ ...form, ...part });
  const { errors, attempt, ...state } = useAttempt(...Object.keys(form));
  const typeName = (t.network.types as Record<string, string>)[form.type] ?? form.type;
  const submit = () =>
    attempt(async () => {
      if (row) await changeInterface(node, row.iface, edit(form, row));
      else await makeInterface(node, creation(form));
      onClose();
    });
  const text = (key: keyof InterfaceForm, label: string, more: { hint?: string; holds?: Holds; placeholder?: string } = {}) => (
    <Field id={key} label={label} value={String(form[key])} onChange={(value) => set({ [key]: value })} error={errors[key]} {...more} />
  );
  const names = t.network;
  return (
    <Dialog
      title={row ? names.editOf(row.iface) : names.createOf(typeName)}
      attempt={state}
      submit={row ? t.hardware.save : names.create}
      ready={form.iface.trim() !== ""}
      large
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!row && text("iface", names.name, { hint: names.nameHints[form.type as Made] })}
      {form.type === "vlan" && (
        <div className="kv-pair">
          {text("vlan-raw-device", names.raw, { placeholder: names.fromName })}
          {text("vlan-id", names.tag, { holds: "whole", placeholder: names.fromName })}
        </div>
      )}
      {form.type === "bond" && (
        <>
          {text("slaves", names.slaves)}
          <SelectField
            id="bond_mode"
            label={names.mode}
            value={form.bond_mode}
            options={plain(BOND_MODES)}
            onChange={(bond_mode) => set({ bond_mode })}
            error={errors.bond_mode}
          />
          <div className="kv-pair">
            {text("bond-primary", names.primary)}
            <SelectField
              id="bond_xmit_hash_policy"
              label={names.hash}
              value={form.bond_xmit_hash_policy}
              options={[{ value: "", label: names.standard }, ...plain(HASHES)]}
              onChange={(bond_xmit_hash_policy) => set({ bond_xmit_hash_policy })}
              error={errors.bond_xmit_hash_policy}
            />
          </div>
        </>
      )}
      <div className="kv-pair">
        {text("cidr", names.cidr, { hint: names.cidrHint })}
        {text("gateway", names.gateway)}
      </div>
      <div className="kv-pair">
        {text("cidr6", names.cidr6)}
        {text("gateway6", names.gateway6)}
      </div>
      {form.type === "bridge" && (
        <>
          {text("bridge_ports", names.ports, { hint: names.portsHint })}
          <CheckField
            id="bridge_vlan_aware"
            label={names.vlanAware}
            description={names.vlanAwareText}
            checked={form.bridge_vlan_aware}
            onChange={(bridge_vlan_aware) => set({ bridge_vlan_aware, bridge_vids: bridge_vlan_aware ? form.bridge_vids : "" })}
          />
          {form.bridge_vlan_aware && text("bridge_vids", names.vids, { hint: names.vidsHint })}
        </>
      )}
      <div className="kv-pair">
        {text("mtu", names.mtu, { holds: "whole", placeholder: "1500" })}
        {text("comments", names.comments)}
      </div>
      <CheckField id="autostart" label={names.autostart} checked={form.autostart} onChange={(autostart) => set({ autostart })} />
    </Dialog>
  );
}
