/** Changes the settings of a storage. Its type and its place can't be changed. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import { changeStorage, entryPath, type StorageEntry, type StorageKind } from "../api/storages";
import { previewStorage } from "../api/previews";
import { printRules, readRules } from "../backup/jobForm";
import { RetentionFields } from "../backup/RetentionFields";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Help, useAttempt } from "../shell/form";
import { NewKeyDialog } from "./Encryption";
import { ContentField, offeredContent } from "./fields";
import { applicable, changedValues, initialValues, isSecret, type Setting } from "./kinds";
import { MoreSettings, NodesField, SettingField } from "./SettingFields";

interface Props {
  entry: StorageEntry;
  /** Undefined if Kvorum does not support the storage's type. */
  kind: StorageKind | undefined;
  nodes: readonly string[];
  onClose: () => void;
}

export function EditDialog({ entry, kind, nodes, onClose }: Props) {
  const t = useText();
  const oldNodes = entry.nodes?.split(",") ?? nodes;
  const [content, setContent] = useState<readonly string[]>(
    entry.content.split(",").filter((type) => type !== "none"),
  );
  const [chosen, setChosen] = useState(oldNodes);
  const [enabled, setEnabled] = useState(!entry.disable);
  const [oldValues] = useState(kind ? initialValues(kind, entry) : {});
  const [values, setValues] = useState(oldValues);
  const settings = (kind ? applicable(kind, values) : []).filter(
    ({ key, fixed, required }) =>
      !fixed && !required && key !== "prune-backups" && (key !== "shared" || nodes.length > 1),
  );
  const [oldRules] = useState(readRules(entry["prune-backups"]));
  const [rules, setRules] = useState(oldRules);
  const { errors, attempt, ...state } = useAttempt("prune-backups", ...settings.map(({ key }) => key));
  const withDigest = useDigest(entryPath(entry.storage));
  const [newKey, setNewKey] = useState<string>();
  const submit = () =>
    attempt(async (ask) => {
      const everywhere = nodes.every((node) => chosen.includes(node));
      const nodesChanged = chosen !== oldNodes;
      const retention = printRules(rules) === printRules(oldRules) ? undefined : printRules(rules);
      const changes = Object.entries(changedValues(settings, values, oldValues));
      const emptied = [
        nodesChanged && everywhere && "nodes",
        retention === "" && "prune-backups",
        ...changes.map(([key, value]) => value === "" && key),
      ];
      const request = {
        ...Object.fromEntries(changes.filter(([, value]) => value !== "")),
        content: content.join() || "none",
        nodes: nodesChanged && !everywhere ? chosen.join() : undefined,
        "prune-backups": retention || undefined,
        delete: emptied.filter(Boolean).join() || undefined,
        disable: enabled === !entry.disable ? undefined : Number(!enabled),
      };
      if (request.disable || request.nodes)
        ask(await previewStorage(entry.storage, { nodes: enabled ? request.nodes : undefined }));
      await withDigest(async (digest) => {
        const key = await changeStorage(entry.storage, { ...request, digest });
        if (key) setNewKey(key);
        else onClose();
      });
    });
  if (newKey) return <NewKeyDialog storage={entry.storage} text={newKey} onClose={onClose} />;
  const draw = (setting: Setting) => (
    <SettingField
      key={setting.key}
      setting={setting}
      value={values[setting.key] ?? ""}
      onChange={(value) => setValues({ ...values, [setting.key]: value })}
      hint={isSecret(setting) ? t.notifications.keeps : undefined}
      error={errors[setting.key]}
    />
  );
  const advanced = settings.filter((setting) => setting.advanced);
  const types = offeredContent(kind?.content ?? entry.content.split(","));
  return (
    <Dialog
      title={t.storageEntries.editOf(entry.storage)}
      attempt={state}
      submit={t.ha.save}
      ready={chosen.length > 0}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <CheckField
        id="enabled"
        label={t.storageEntries.enabled}
        description={t.storageEntries.enabledText}
        checked={enabled}
        onChange={setEnabled}
      />
      <NodesField nodes={nodes} chosen={chosen} onChange={setChosen} />
      {settings.filter((setting) => !setting.advanced).map(draw)}
      {types.length > 0 && <ContentField types={types} value={content} onChange={setContent} />}
      {content.includes("backup") && values["append-only"] !== "1" && (
        <FormGroup role="group" label={t.backupJobs.retention} fieldId="retention">
          <RetentionFields rules={rules} onChange={setRules} />
          <Help id="retention" hint={t.storageEntries.retentionText} error={errors["prune-backups"]} />
        </FormGroup>
      )}
      {advanced.length > 0 && (
        <MoreSettings hasError={advanced.some(({ key }) => key in errors)}>{advanced.map(draw)}</MoreSettings>
      )}
    </Dialog>
  );
}
