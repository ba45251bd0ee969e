/**
 * Adds a storage of any kind.
 *
 * If a kind keeps its data on the nodes, the dialog scans all online nodes at once, and adds the storage on
 * those that have the chosen pool. A server is scanned only when the user asks for it.
 */

import { Fragment, useEffect, useState } from "react";
import { Button, Checkbox, FormGroup } from "@patternfly/react-core";
import { addStorage, scan, useScans, type StorageKind } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { Field, useAttempt } from "../shell/form";
import type { Node } from "../tree/model";
import { NewKeyDialog } from "./Encryption";
import { ContentField, DEFAULT_CONTENT, offeredContent } from "./fields";
import {
  applicable,
  changedValues,
  initialValues,
  isComplete,
  scanParameters,
  type Setting,
  type Values,
} from "./kinds";
import { MoreSettings, NodesField, SettingField, useDeclaredText } from "./SettingFields";

interface Props {
  kind: StorageKind;
  nodes: readonly Node[];
  onClose: () => void;
}

export function AddDialog({ kind, nodes, onClose }: Props) {
  const t = useText();
  const say = useDeclaredText();
  const names = nodes.map(({ name }) => name);
  const [values, setValues] = useState(initialValues(kind));
  const [typedId, setTypedId] = useState<string>();
  const [chosenNodes, setChosenNodes] = useState<readonly string[]>();
  const [repeated, setRepeated] = useState("");
  const [newKey, setNewKey] = useState<string>();
  const types = offeredContent(kind.content);
  const [content, setContent] = useState<readonly string[]>(
    types.filter((each) => types.length === 1 || DEFAULT_CONTENT.includes(each)),
  );
  const { errors, attempt, ...state } = useAttempt("storage", ...kind.settings.map(({ key }) => key));
  const local = useLocalScans(kind, nodes, values, setValues);
  const settings = applicable(kind, values).filter(({ key }) => key !== "shared" || names.length > 1);
  const storage = typedId ?? local.name;
  const users = chosenNodes ?? local.owners ?? names;
  const request = {
    type: kind.type,
    storage,
    content: content.join() || "none",
    nodes: local.owners || users.length < names.length ? users.join() : undefined,
    ...changedValues(settings, values),
  };

  // A server may be off for now, so a storage that has failed its test can be added disabled.
  const [isDisabled, setDisabled] = useState(false);
  const hasFailed = state.failure?.coded?.code === "storage-test-failed";
  const submit = () =>
    attempt(async () => {
      const key = await addStorage(isDisabled ? { ...request, disable: 1 } : request);
      if (key) setNewKey(key);
      else onClose();
    });
  if (newKey) return <NewKeyDialog storage={storage} text={newKey} onClose={onClose} />;

  const password = values.password ?? "";
  const asksPassword = kind.encrypted === 1 && settings.some(({ key }) => key === "password");
  const draw = (setting: Setting) => {
    const found = local.found(setting);
    const set = (value: string) =>
      setValues({ ...values, ...local.dependents(setting), [setting.key]: value });
    const owners = setting === local.last && local.owners;
    const hint = found?.length === 0 ? t.storageEntries.noneFound : undefined;
    return (
      <Fragment key={setting.key}>
        <SettingField
          setting={setting}
          value={values[setting.key] ?? ""}
          onChange={set}
          found={found}
          hint={owners ? t.storageEntries.foundOn(owners.join(", ")) : hint}
          error={errors[setting.key]}
        />
        {setting.scan && kind.capabilities.shared === 1 && (
          <ServerOffers
            key={JSON.stringify(scanParameters(kind, setting, values))}
            node={nodes.find(({ local }) => local)?.name ?? names[0] ?? ""}
            setting={setting}
            parameters={scanParameters(kind, setting, values)}
            attempt={attempt}
            isBusy={state.working}
            onChoose={set}
          />
        )}
        {asksPassword && setting.key === "password" && (
          <Field
            id="again"
            label={t.restic.again}
            secret="new-password"
            value={repeated}
            onChange={setRepeated}
            error={password.startsWith(repeated) ? undefined : t.restic.differs}
          />
        )}
      </Fragment>
    );
  };
  const advanced = settings.filter((setting) => setting.advanced);
  const contentField = <ContentField types={types} value={content} onChange={setContent} />;
  const isFilled = storage !== "" && isComplete(kind, values);
  return (
    <Dialog
      title={t.storageEntries.addOf(say(kind.title))}
      attempt={state}
      submit={t.storageEntries.add}
      ready={isFilled && !local.isPending && users.length > 0 && (!asksPassword || repeated === password)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="storage"
        label={t.storageEntries.id}
        value={storage}
        onChange={setTypedId}
        hint={t.storageEntries.idText}
        error={errors.storage}
      />
      {settings.filter((setting) => !setting.advanced).map(draw)}
      <NodesField nodes={names} chosen={users} onChange={setChosenNodes} />
      {types.length > 1 && contentField}
      <MoreSettings hasError={advanced.some(({ key }) => key in errors)}>
        {types.length === 1 && contentField}
        {advanced.map(draw)}
      </MoreSettings>
      {(hasFailed || isDisabled) && (
        <Checkbox
          id="disable"
          label={t.storageEntries.addDisabled}
          isChecked={isDisabled}
          onChange={(_, checked) => setDisabled(checked)}
        />
      )}
    </Dialog>
  );
}

/** Scans the online nodes for the settings of a local kind, and fills an empty setting with the first find. */
function useLocalScans(
  kind: StorageKind,
  nodes: readonly Node[],
  values: Values,
  setValues: (values: Values) => void,
) {
  const online = nodes.filter(({ state }) => state === "online").map(({ name }) => name);
  const scanned = kind.capabilities.shared ? [] : kind.settings.filter((setting) => setting.scan);
  const questions = scanned.flatMap((setting) => {
    const parameters = scanParameters(kind, setting, values);
    return parameters ? online.map((node) => ({ node, setting, parameters })) : [];
  });
  const answers = useScans(questions);
  const answersFor = (setting: Setting) => answers.filter((answer) => answer.setting === setting);
  /** Returns undefined until a node has found something, or all have answered. */
  const found = (setting: Setting) => {
    const all = [...new Set(answersFor(setting).flatMap((answer) => answer.values))];
    const isDone = answersFor(setting).length > 0 && !answersFor(setting).some(({ isPending }) => isPending);
    return all.length > 0 || isDone ? all : undefined;
  };
  const empty = scanned.find((each) => each.required && values[each.key] === "" && found(each)?.length);
  useEffect(() => {
    if (empty) setValues({ ...values, [empty.key]: found(empty)?.[0] ?? "" });
  });
  const last = scanned.at(-1);
  const finders = last
    ? answersFor(last).filter((answer) => answer.values.includes(values[last.key] ?? ""))
    : [];
  return {
    found,
    last,
    /** The nodes that have the chosen values, if any has. */
    owners: finders.length > 0 ? finders.map(({ node }) => node) : undefined,
    isPending: answers.some(({ isPending }) => isPending),
    /** A suggestion for the storage's ID. */
    name: scanned.flatMap(({ key }) => (values[key] ? values[key].replaceAll("/", "-") : [])).join("-"),
    /** Returns empty values for the settings whose choices depend on a setting. */
    dependents: ({ key }: Setting): Values =>
      Object.fromEntries(
        scanned
          .filter((each) => Object.values(each.scan?.parameters ?? {}).includes(key))
          .map((each) => [each.key, ""]),
      ),
  };
}

interface OffersProps {
  node: string;
  setting: Setting;
  parameters: Values | undefined;
  attempt: (action: () => Promise<void>) => Promise<boolean>;
  isBusy: boolean;
  onChoose: (value: string) => void;
}

/** A button that asks the server for the values of a setting, and then a button for each value. */
function ServerOffers({ node, setting, parameters, attempt, isBusy, onChoose }: OffersProps) {
  const { storageEntries: t } = useText();
  const [offers, setOffers] = useState<readonly string[]>();
  const ask = () => attempt(async () => setOffers(await scan(node, setting, parameters ?? {})));
  return (
    <FormGroup role="group" label={t.offered} fieldId={`${setting.key}-offered`}>
      {offers === undefined && (
        <Button variant="link" isInline isDisabled={!parameters || isBusy} onClick={() => void ask()}>
          {t.look}
        </Button>
      )}
      {offers?.length === 0 && <span className="kv-quiet">{t.nothing}</span>}
      {offers?.map((name) => (
        <div key={name}>
          <Button variant="link" isInline onClick={() => onChoose(name)}>
            {name}
          </Button>
        </div>
      ))}
    </FormGroup>
  );
}
