/** Adds a directory, plain or on btrfs, as a storage of one node or of all nodes. */

import { useState } from "react";
import { addStorage } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { ContentField, DEFAULT_CONTENT } from "./fields";

interface Props {
  type: "dir" | "btrfs";
  nodes: readonly string[];
  onClose: () => void;
}

export function DirectoryDialog({ type, nodes, onClose }: Props) {
  const t = useText();
  const [storage, setStorage] = useState("");
  const [path, setPath] = useState("");
  const [node, setNode] = useState("");
  const [shared, setShared] = useState(false);
  const [content, setContent] = useState(DEFAULT_CONTENT);
  const { errors, attempt, ...state } = useAttempt("storage", "path", "nodes", "content");
  const submit = () =>
    attempt(async () => {
      const scope = node === "" ? { shared: shared ? 1 : undefined } : { nodes: node };
      await addStorage({ type, storage, path, content: content.join(","), ...scope });
      onClose();
    });
  return (
    <Dialog
      title={type === "dir" ? t.storageEntries.addDirectory : t.storageEntries.addOf(type)}
      attempt={state}
      submit={t.storageEntries.add}
      ready={storage !== "" && path !== "" && content.length > 0}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="storage"
        label={t.storageEntries.id}
        value={storage}
        onChange={setStorage}
        hint={t.storageEntries.idText}
        error={errors.storage}
      />
      <Field
        id="path"
        label={t.storageEntries.directory}
        value={path}
        onChange={setPath}
        hint={t.storageEntries.directoryText}
        error={errors.path}
      />
      <SelectField
        id="nodes"
        label={t.storageEntries.nodes}
        value={node}
        options={[{ value: "", label: t.storageEntries.allNodes }, ...plain(nodes)]}
        onChange={setNode}
        error={errors.nodes}
      />
      {type === "dir" && node === "" && nodes.length > 1 && (
        <CheckField
          id="shared"
          label={t.storageEntries.shared}
          description={t.storageEntries.sharedText}
          checked={shared}
          onChange={setShared}
        />
      )}
      <ContentField value={content} onChange={setContent} />
    </Dialog>
  );
}
