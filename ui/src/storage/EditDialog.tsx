/** Changes the settings of a storage. Its type and its place can't be changed. */

import { useState } from "react";
import { FormGroup } from "@patternfly/react-core";
import { useDigest } from "../api/digest";
import { changeStorage, entryPath, type StorageEntry } from "../api/storages";
import { printRules, readRules } from "../backup/jobForm";
import { RetentionFields } from "../backup/RetentionFields";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, Help, useAttempt } from "../shell/form";
import { ContentField } from "./fields";

/** The types of storage that hold only one type of content. */
const FIXED_CONTENT = new Set(["restic", "zfspool"]);

interface Props {
  entry: StorageEntry;
  nodes: readonly string[];
  onClose: () => void;
}

export function EditDialog({ entry, nodes, onClose }: Props) {
  const t = useText();
  const oldNodes = entry.nodes?.split(",") ?? nodes;
  const [content, setContent] = useState<readonly string[]>(
    entry.content.split(",").filter((type) => type !== "none"),
  );
  const [chosen, setChosen] = useState(oldNodes);
  const [shared, setShared] = useState(Boolean(entry.shared));
  const [enabled, setEnabled] = useState(!entry.disable);
  const [password, setPassword] = useState("");
  const [oldRules] = useState(readRules(entry["prune-backups"]));
  const [rules, setRules] = useState(oldRules);
  const { errors, attempt, ...state } = useAttempt("password", "prune-backups");
  const withDigest = useDigest(entryPath(entry.storage));
  const submit = () =>
    attempt(async () => {
      const everywhere = nodes.every((node) => chosen.includes(node));
      const nodesChanged = chosen !== oldNodes;
      const retention = printRules(rules) === printRules(oldRules) ? undefined : printRules(rules);
      const emptied = [nodesChanged && everywhere && "nodes", retention === "" && "prune-backups"];
      const settings = {
        content: content.join(),
        nodes: nodesChanged && !everywhere ? chosen.join() : undefined,
        "prune-backups": retention || undefined,
        delete: emptied.filter(Boolean).join() || undefined,
        shared: shared === Boolean(entry.shared) ? undefined : Number(shared),
        disable: enabled === !entry.disable ? undefined : Number(!enabled),
        password: password || undefined,
      };
      await withDigest((digest) => changeStorage(entry.storage, { ...settings, digest }));
      onClose();
    });
  return (
    <Dialog
      title={t.storageEntries.editOf(entry.storage)}
      attempt={state}
      submit={t.ha.save}
      ready={content.length > 0 && chosen.length > 0}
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
      {nodes.length > 1 && (
        <FormGroup role="group" label={t.storageEntries.nodes} fieldId="nodes">
          <div className="kv-inline">
            {nodes.map((node) => (
              <CheckField
                key={node}
                id={`nodes-${node}`}
                label={node}
                checked={chosen.includes(node)}
                onChange={(on) =>
                  setChosen(on ? [...chosen, node] : chosen.filter((other) => other !== node))
                }
              />
            ))}
          </div>
        </FormGroup>
      )}
      {entry.type === "dir" && nodes.length > 1 && (
        <CheckField
          id="shared"
          label={t.storageEntries.shared}
          description={t.storageEntries.sharedText}
          checked={shared}
          onChange={setShared}
        />
      )}
      {entry.type === "cifs" && entry.username !== undefined && (
        <Field
          id="password"
          label={t.storageEntries.password}
          secret="new-password"
          value={password}
          onChange={setPassword}
          hint={t.notifications.keeps}
          error={errors.password}
        />
      )}
      {!FIXED_CONTENT.has(entry.type) && <ContentField value={content} onChange={setContent} />}
      {content.includes("backup") && (
        <FormGroup role="group" label={t.backupJobs.retention} fieldId="retention">
          <RetentionFields rules={rules} onChange={setRules} />
          <Help id="retention" hint={t.storageEntries.retentionText} error={errors["prune-backups"]} />
        </FormGroup>
      )}
    </Dialog>
  );
}
