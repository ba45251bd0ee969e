/** Adds a storage on a file server. Lists the server's NFS exports or SMB shares. */

import { useState } from "react";
import { Button, FormGroup } from "@patternfly/react-core";
import { addStorage, exportsOf, sharesOf } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { Field, useAttempt } from "../shell/form";
import { ContentField, DEFAULT_CONTENT } from "./fields";

interface Props {
  type: "nfs" | "cifs";
  /** The node that asks the server for its exports or shares. */
  node: string | undefined;
  onClose: () => void;
}

export function ServerDialog({ type, node, onClose }: Props) {
  const t = useText();
  const [storage, setStorage] = useState("");
  const [server, setServer] = useState("");
  const [share, setShare] = useState("");
  const [username, setUsername] = useState("");
  const [password, setPassword] = useState("");
  const [domain, setDomain] = useState("");
  const [content, setContent] = useState(DEFAULT_CONTENT);
  const [shares, setShares] = useState<readonly string[]>();
  const key = type === "nfs" ? "export" : "share";
  const { errors, attempt, ...state } = useAttempt(
    "storage",
    "server",
    key,
    "username",
    "password",
    "domain",
  );
  const credentials =
    type === "cifs" && username !== "" ? { username, password, domain: domain || undefined } : {};
  const ask = async (asker: string) => {
    const offered = await (type === "nfs" ? exportsOf(asker, server) : sharesOf(asker, server, credentials));
    setShares(offered);
  };
  const scan = () => attempt(async () => (node === undefined ? undefined : ask(node)));
  // Some servers work although they list nothing, so a failed test only makes the user confirm.
  const [doubt, setDoubt] = useState<{ server: string; reason: string }>();
  const isDoubted = doubt?.server === server;
  const submit = () =>
    attempt(async () => {
      if (node !== undefined && !isDoubted) {
        try {
          await ask(node);
        } catch (error) {
          setDoubt({ server, reason: (error as Error).message });
          return;
        }
      }
      await addStorage({ type, storage, server, [key]: share, content: content.join(","), ...credentials });
      onClose();
    });
  return (
    <Dialog
      title={t.storageEntries.addOf(type === "nfs" ? "NFS" : "SMB/CIFS")}
      attempt={{
        ...state,
        failure: state.failure ?? (isDoubted ? t.storageEntries.untested(doubt.reason) : undefined),
      }}
      submit={isDoubted ? t.storageEntries.addAnyway : t.storageEntries.add}
      ready={storage !== "" && server !== "" && share !== "" && content.length > 0}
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
        id="server"
        label={t.storageEntries.server}
        value={server}
        onChange={setServer}
        hint={t.storageEntries.serverText}
        error={errors.server}
      />
      {type === "cifs" && (
        <>
          <Field
            id="username"
            label={t.storageEntries.username}
            value={username}
            onChange={setUsername}
            hint={t.storageEntries.usernameText}
            error={errors.username}
          />
          <Field
            id="password"
            label={t.storageEntries.password}
            secret="off"
            value={password}
            onChange={setPassword}
            isDisabled={username === ""}
            error={errors.password}
          />
          <Field
            id="domain"
            label={t.storageEntries.domain}
            value={domain}
            onChange={setDomain}
            isDisabled={username === ""}
            error={errors.domain}
          />
        </>
      )}
      <Field id={key} label={t.storageEntries[key]} value={share} onChange={setShare} error={errors[key]} />
      <FormGroup role="group" label={t.storageEntries.offered} fieldId="offered">
        {shares === undefined && (
          <Button
            variant="link"
            isInline
            isDisabled={server === "" || node === undefined || state.working}
            onClick={() => void scan()}
          >
            {t.storageEntries.look}
          </Button>
        )}
        {shares?.length === 0 && <span className="kv-quiet">{t.storageEntries.nothing}</span>}
        {shares?.map((name) => (
          <div key={name}>
            <Button variant="link" isInline onClick={() => setShare(name)}>
              {name}
            </Button>
          </div>
        ))}
      </FormGroup>
      <ContentField value={content} onChange={setContent} />
    </Dialog>
  );
}
