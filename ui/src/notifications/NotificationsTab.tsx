/** Settings → Notifications: the targets, with a test for each, and the matchers. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import {
  addMatcher,
  changeMatcher,
  changeTarget,
  readMatcher,
  readTarget,
  removeMatcher,
  removeTarget,
  testTarget,
  useDeliveries,
  useMatchers,
  usePresets,
  useSendmail,
  useTargets,
  type MatcherRow,
  type TargetRow,
  type TargetSettings,
} from "../api/notifications";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { Failure, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { Table, wide } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { StateText } from "../tree/icons";
import { Deliveries } from "./Deliveries";
import { Heartbeat } from "./Heartbeat";
import { MatcherDialog } from "./MatcherDialog";
import { freeName, isUsed, rulesOf } from "./model";
import { TargetDialog } from "./TargetDialog";
import "./notifications.css";

type DialogState =
  | { action: "target"; row?: TargetRow; settings?: TargetSettings }
  | { action: "matcher"; row?: MatcherRow }
  | { action: "remove"; row: TargetRow | MatcherRow; remove: () => Promise<void> };

export function NotificationsTab() {
  const { notifications: t, rights } = useText();
  const targets = useTargets();
  const matchers = useMatchers();
  const presets = usePresets().data;
  const deliveries = useDeliveries().data;
  const [dialog, setDialog] = useState<DialogState>();
  const [testedTarget, setTestedTarget] = useState<string>();
  const { failure, working, attempt } = useAttempt();
  const refused = useRights()("/mapping/notifications", "Mapping.Modify")
    ? undefined
    : rights.lacks("Mapping.Modify");
  const close = () => setDialog(undefined);
  const run = (action: () => Promise<void>) => {
    setTestedTarget(undefined);
    void attempt(action);
  };
  const test = (name: string) =>
    run(async () => {
      await testTarget(name);
      setTestedTarget(name);
    });
  const rows = targets.data ?? [];
  const typeNames: Readonly<Partial<Record<string, string>>> = t.types;
  const hasSendmail = useSendmail().data ?? true;
  const isUnused = ({ name, disable }: TargetRow) =>
    !disable && matchers.data && !isUsed(name, matchers.data);
  const troubleOf = (row: TargetRow) => {
    if (row.type === "sendmail" && !row.disable && !hasSendmail) return t.noSendmail;
    return isUnused(row) ? t.unused : undefined;
  };
  const taken = [...rows, ...(matchers.data ?? [])];
  const sendAll = (target: string) =>
    run(() => addMatcher({ name: freeName(`all-to-${target}`, taken), target }));
  return (
    <div className="kv-stack">
      <Panel
        title={t.targets}
        aside={<Act name={t.addTarget} refused={refused} onClick={() => setDialog({ action: "target" })} />}
      >
        <Failure text={failure} />
        {testedTarget && <Alert isInline variant="success" title={t.sent(testedTarget)} />}
        {targets.error && <ReadFailure error={targets.error} />}
        <Table
          look="kv-stacked"
          columns={[t.fields.name, t.type, t.state, t.delivery.title, wide(t.fields.comment)]}
        >
          {rows.map((row) => (
            <tr key={row.name}>
              <th scope="row">
                {row.name}
                <Trouble of={row} />
              </th>
              <td>{typeNames[row["kvorum-preset"] ?? row.type] ?? t.types[row.type]}</td>
              <td>
                {troubleOf(row) ? (
                  <span className="kv-late">{troubleOf(row)}</span>
                ) : (
                  <State off={row.disable} />
                )}
              </td>
              <td className="kv-delivery">
                {deliveries && <Deliveries rows={deliveries.filter(({ target }) => target === row.name)} />}
              </td>
              <td className="kv-wide">{row.comment}</td>
              <td className="kv-acts">
                <span>
                  {isUnused(row) && (
                    <Act name={t.sendAll} primary refused={refused} onClick={() => sendAll(row.name)} />
                  )}
                  <Act
                    name={t.test}
                    label={t.testOf(row.name)}
                    refused={working ? t.waits : undefined}
                    onClick={() => test(row.name)}
                  />
                  <Act
                    name={t.edit}
                    label={t.editOf(row.name)}
                    refused={refused}
                    onClick={() =>
                      run(async () => setDialog({ action: "target", row, settings: await readTarget(row) }))
                    }
                  />
                  <Switch
                    row={row}
                    refused={refused}
                    onSwitch={(disable) => run(() => changeTarget(row.type, row.name, { disable }))}
                  />
                  {row.origin !== "builtin" && (
                    <Act
                      name={row.origin === "modified-builtin" ? t.reset : t.remove}
                      label={row.origin === "modified-builtin" ? t.resetOf(row.name) : t.removeOf(row.name)}
                      refused={refused}
                      onClick={() =>
                        setDialog({ action: "remove", row, remove: () => removeTarget(row.type, row.name) })
                      }
                    />
                  )}
                </span>
              </td>
            </tr>
          ))}
        </Table>
      </Panel>
      <Panel
        title={t.matchers}
        aside={<Act name={t.addMatcher} refused={refused} onClick={() => setDialog({ action: "matcher" })} />}
      >
        <p className="kv-quiet">{t.matchersText}</p>
        <Table look="kv-stacked" columns={[t.fields.name, t.rules, t.targets, t.state]}>
          {(matchers.data ?? []).map((row) => (
            <tr key={row.name}>
              <th scope="row">
                {row.name}
                <Trouble of={row} />
              </th>
              <td>
                <Rules matcher={row} />
              </td>
              <td>{row.target?.join(", ")}</td>
              <td>
                <State off={row.disable} />
              </td>
              <td className="kv-acts">
                <span>
                  <Act
                    name={t.edit}
                    label={t.editOf(row.name)}
                    refused={refused}
                    onClick={() =>
                      run(async () => setDialog({ action: "matcher", row: await readMatcher(row.name) }))
                    }
                  />
                  <Switch
                    row={row}
                    refused={refused}
                    onSwitch={(disable) => run(() => changeMatcher(row.name, { disable }))}
                  />
                  {row.origin !== "builtin" && (
                    <Act
                      name={row.origin === "modified-builtin" ? t.reset : t.remove}
                      label={row.origin === "modified-builtin" ? t.resetOf(row.name) : t.removeOf(row.name)}
                      refused={refused}
                      onClick={() =>
                        setDialog({ action: "remove", row, remove: () => removeMatcher(row.name) })
                      }
                    />
                  )}
                </span>
              </td>
            </tr>
          ))}
        </Table>
      </Panel>
      <Heartbeat refused={refused} />
      {dialog?.action === "target" && presets && (
        <TargetDialog
          presets={presets}
          taken={taken}
          onTest={test}
          before={dialog.row && dialog.settings && { type: dialog.row.type, settings: dialog.settings }}
          onClose={close}
        />
      )}
      {dialog?.action === "matcher" && <MatcherDialog before={dialog.row} targets={rows} onClose={close} />}
      {dialog?.action === "remove" && <RemoveDialog {...dialog} onClose={close} />}
    </div>
  );
}

const isOff = (flag: TargetRow["disable"]): boolean => Boolean(flag);

function State({ off }: { off: TargetRow["disable"] }) {
  const { notifications: t } = useText();
  return <StateText state={isOff(off) ? "stopped" : "running"} text={isOff(off) ? t.off : t.on} />;
}

function Rules({ matcher }: { matcher: MatcherRow }) {
  const { notifications: t } = useText();
  const rules = rulesOf(matcher);
  if (rules.length === 0) return <>{t.everything}</>;
  const text = rules.join(matcher.mode === "any" ? ` ${t.or} ` : ` ${t.and} `);
  return <>{matcher["invert-match"] ? t.not(text) : text}</>;
}

interface SwitchProps {
  row: TargetRow | MatcherRow;
  refused: string | undefined;
  onSwitch: (disable: 0 | 1) => void;
}

function Switch({ row, refused, onSwitch }: SwitchProps) {
  const { notifications: t } = useText();
  const off = isOff(row.disable);
  return (
    <Act
      name={off ? t.enable : t.disable}
      label={off ? t.enableOf(row.name) : t.disableOf(row.name)}
      refused={refused}
      onClick={() => onSwitch(off ? 0 : 1)}
    />
  );
}

interface RemoveProps {
  row: TargetRow | MatcherRow;
  remove: () => Promise<void>;
  onClose: () => void;
}

/** The dialog that removes a target or matcher. A built-in one is reset to its original settings instead. */
function RemoveDialog({ row: { name, origin }, remove, onClose }: RemoveProps) {
  const { notifications: t } = useText();
  const { failure, working, attempt } = useAttempt();
  const submit = () =>
    attempt(async () => {
      await remove();
      onClose();
    });
  const resets = origin === "modified-builtin";
  return (
    <Dialog
      title={resets ? t.resetOf(name) : t.removeOf(name)}
      attempt={{ failure, working }}
      submit={resets ? t.reset : t.remove}
      danger
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{resets ? t.resetText : t.removeText}</p>
    </Dialog>
  );
}
