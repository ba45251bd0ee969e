/** Lists the HA rules as sentences, with dialogs to add, change and remove them. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import {
  addRule,
  changeRule,
  removeRule,
  rulePath,
  useHaResources,
  useHaRules,
  type HaRule,
} from "../api/ha";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, SelectField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { SortedTable } from "../shell/SortedTable";
import { Trouble } from "../shell/Trouble";
import type { Cluster } from "../tree/model";
import { nameOf, ruleText } from "./model";
import {
  isNodeRule,
  isNegative,
  isComplete,
  compatibleKinds,
  NEW_RULE,
  printRule,
  readRule,
  RULE_KINDS,
  type RuleForm,
  type RuleKind,
} from "./ruleForm";

type DialogState = { action: "add" } | { action: "edit" | "remove"; rule: HaRule };

export function Rules({ cluster, refused }: { cluster: Cluster; refused: string | undefined }) {
  const t = useText();
  const [dialog, setDialog] = useState<DialogState>();
  const rules = useHaRules();
  const resources = useHaResources();
  const error = rules.error ?? resources.error;
  const sids = (resources.data ?? []).map(({ sid }) => sid);
  const close = () => setDialog(undefined);
  return (
    <Panel
      title={t.ha.rules}
      aside={
        <Act
          name={t.ha.add}
          label={t.ha.ruleAdd}
          refused={refused ?? (sids.length === 0 ? t.ha.ruleNoVms : undefined)}
          onClick={() => setDialog({ action: "add" })}
        />
      }
    >
      {error && <ReadFailure error={error} />}
      {rules.data?.length === 0 && <p className="kv-quiet">{t.ha.noRules}</p>}
      {rules.data && rules.data.length > 0 && (
        <SortedTable
          rows={rules.data}
          columns={[
            [t.column.name, ({ rule }) => rule],
            [t.ha.rule, (rule) => ruleText(rule, cluster.guests, t)],
          ]}
        >
          {(shown) =>
            shown.map((rule) => (
              <tr key={rule.rule}>
                <th scope="row">{rule.rule}</th>
                <td>
                  {ruleText(rule, cluster.guests, t)}
                  {Boolean(rule.disable) && ` (${t.ha.ruleOff})`}
                  {rule.comment && <div className="kv-quiet">{rule.comment}</div>}
                  {rule["kvorum-group"] && (
                    <div className="kv-quiet">{t.ha.ruleOfGroup(rule["kvorum-group"])}</div>
                  )}
                  <Trouble of={rule} />
                </td>
                <td className="kv-acts">
                  {rule["kvorum-group"] === undefined && (
                    <span>
                      <Act
                        name={t.ha.edit}
                        label={t.ha.ruleEdit(rule.rule)}
                        refused={refused}
                        onClick={() => setDialog({ action: "edit", rule })}
                      />
                      <Act
                        name={t.account.remove}
                        label={t.ha.ruleRemove(rule.rule)}
                        refused={refused}
                        onClick={() => setDialog({ action: "remove", rule })}
                      />
                    </span>
                  )}
                </td>
              </tr>
            ))
          }
        </SortedTable>
      )}
      {dialog?.action === "add" && <RuleDialog cluster={cluster} managed={sids} onClose={close} />}
      {dialog?.action === "edit" && (
        <RuleDialog cluster={cluster} managed={sids} rule={dialog.rule} onClose={close} />
      )}
      {dialog?.action === "remove" && <RemoveDialog name={dialog.rule.rule} onClose={close} />}
    </Panel>
  );
}

interface DialogProps {
  cluster: Cluster;
  /** The ids of the resources that HA manages. */
  managed: readonly string[];
  /** The rule to change; undefined to add one. */
  rule?: HaRule;
  onClose: () => void;
}

function RuleDialog({ cluster, managed, rule, onClose }: DialogProps) {
  const t = useText();
  // The rule as it was when the dialog opened. Only the differences from it are sent.
  const [before] = useState(rule && readRule(rule));
  const [form, setForm] = useState(before ?? NEW_RULE);
  const { errors, attempt, ...state } = useAttempt("rule", "resources", "nodes", "comment");
  const withDigest = useDigest(before && rulePath(before.name));
  const set = (change: Partial<RuleForm>) => setForm({ ...form, ...change });
  const submit = () =>
    attempt(async () => {
      const parameters = printRule(form, before);
      if (!before) await addRule(form.name, parameters);
      else if (Object.keys(parameters).length > 1) {
        await withDigest((digest) => changeRule(form.name, { ...parameters, digest }));
      }
      onClose();
    });
  const kinds = before ? compatibleKinds(before.kind) : RULE_KINDS;
  const resources = [...new Set([...managed, ...form.resources])];
  return (
    <Dialog
      title={before ? t.ha.ruleEdit(form.name) : t.ha.ruleAdd}
      attempt={state}
      submit={before ? t.ha.save : t.ha.add}
      ready={isComplete(form)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      {!before && (
        <Field
          id="rule"
          label={t.column.name}
          value={form.name}
          onChange={(name) => set({ name })}
          hint={t.ha.ruleNameText}
          error={errors.rule}
        />
      )}
      <SelectField
        id="kind"
        label={t.ha.rule}
        value={form.kind}
        options={kinds.map((value) => ({ value, label: t.ha.ruleKinds[value] }))}
        onChange={(kind) => set({ kind: kind as RuleKind })}
      />
      <FormGroup role="group" label="VMs" fieldId="resources">
        {resources.map((sid) => (
          <CheckField
            key={sid}
            id={sid}
            label={nameOf(sid, cluster.guests)}
            checked={form.resources.includes(sid)}
            onChange={(on) =>
              set({
                resources: on ? [...form.resources, sid] : form.resources.filter((other) => other !== sid),
              })
            }
          />
        ))}
        <Help id="resources" error={errors.resources} />
      </FormGroup>
      {isNodeRule(form.kind) && (
        <NodeFields
          names={cluster.nodes.map(({ name }) => name)}
          priorities={form.nodes}
          ranked={!isNegative(form.kind)}
          error={errors.nodes}
          onChange={(nodes) => set({ nodes })}
        />
      )}
      <CheckField
        id="active"
        label={t.ha.ruleActive}
        checked={form.active}
        onChange={(active) => set({ active })}
      />
      <Field
        id="comment"
        label={t.ha.comment}
        value={form.comment}
        onChange={(comment) => set({ comment })}
        error={errors.comment}
      />
    </Dialog>
  );
}

interface NodeFieldsProps {
  names: readonly string[];
  priorities: RuleForm["nodes"];
  /** Whether the nodes have priorities. The nodes to avoid have none. */
  ranked: boolean;
  error: string | undefined;
  onChange: (priorities: RuleForm["nodes"]) => void;
}

/** The checkboxes for a rule's nodes, with a priority field for each selected node. */
function NodeFields({ names, priorities, ranked, error, onChange }: NodeFieldsProps) {
  const t = useText();
  const nodes = [...new Set([...names, ...Object.keys(priorities)])];
  const without = (name: string) =>
    Object.fromEntries(Object.entries(priorities).filter(([node]) => node !== name));
  return (
    <FormGroup role="group" label={t.ha.ruleNodes} fieldId="nodes">
      {nodes.map((name) => (
        <div key={name} className="kv-chosen">
          <CheckField
            id={`node-${name}`}
            label={name}
            checked={name in priorities}
            onChange={(on) => onChange(on ? { ...priorities, [name]: "0" } : without(name))}
          />
          {ranked && name in priorities && (
            <label>
              {t.ha.rulePriority}
              <input
                type="number"
                min={0}
                max={1000}
                aria-label={t.ha.rulePriorityOf(name)}
                value={priorities[name]}
                onChange={(event) => onChange({ ...priorities, [name]: event.target.value })}
              />
            </label>
          )}
        </div>
      ))}
      <Help id="nodes" hint={ranked ? t.ha.rulePriorityText : t.ha.ruleAvoidText} error={error} />
    </FormGroup>
  );
}

function RemoveDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const t = useText();
  const { attempt, failure, working } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await removeRule(name);
      onClose();
    });
  return (
    <Dialog
      title={t.ha.ruleRemoveAsk(name)}
      attempt={{ failure, working }}
      submit={t.account.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.ha.ruleRemoveText}</p>
    </Dialog>
  );
}
