/** Adds a restic repository as a storage for incremental, encrypted backups. */

import { useState } from "react";
import { addStorage } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";

export function ResticDialog({ onClose }: { onClose: () => void }) {
  const t = useText();
  const [storage, setStorage] = useState("");
  const [address, setAddress] = useState("");
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const [username, setUsername] = useState("");
  const [secret, setSecret] = useState("");
  const [shared, setShared] = useState(false);
  const { errors, attempt, ...state } = useAttempt(
    "storage",
    "repository",
    "password",
    "username",
    "server-password",
  );
  const repository = address.trim();
  const isDirectory = repository.startsWith("/");
  const server = (["rest", "s3"] as const).find((scheme) => repository.startsWith(`${scheme}:`));
  const submit = () =>
    attempt(async () => {
      const login = server && username !== "" ? { username, "server-password": secret } : {};
      await addStorage({
        type: "restic",
        storage,
        repository,
        password,
        content: "backup",
        shared: isDirectory && shared ? 1 : undefined,
        ...login,
      });
      onClose();
    });
  return (
    <Dialog
      title={t.storageEntries.addOf("restic")}
      attempt={state}
      submit={t.storageEntries.add}
      ready={storage !== "" && repository !== "" && password !== "" && repeated === password}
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
        id="repository"
        label={t.restic.repository}
        value={address}
        onChange={setAddress}
        hint={t.restic.repositoryText}
        error={errors.repository}
      />
      {isDirectory && (
        <CheckField
          id="shared"
          label={t.storageEntries.shared}
          description={t.storageEntries.sharedText}
          checked={shared}
          onChange={setShared}
        />
      )}
      {server && (
        <>
          <Field
            id="username"
            label={t.restic.users[server]}
            value={username}
            onChange={setUsername}
            error={errors.username}
          />
          <Field
            id="server-password"
            label={t.restic.secrets[server]}
            secret="off"
            value={secret}
            onChange={setSecret}
            error={errors["server-password"]}
          />
        </>
      )}
      <Field
        id="password"
        label={t.restic.password}
        secret="off"
        value={password}
        onChange={setPassword}
        hint={t.restic.passwordText}
        error={errors.password}
      />
      <Field
        id="again"
        label={t.restic.again}
        secret="off"
        value={repeated}
        onChange={setRepeated}
        error={password.startsWith(repeated) ? undefined : t.restic.differs}
      />
    </Dialog>
  );
}
