/** The dialog that makes a node download a file from a URL to a storage. */

import { useState } from "react";
import { download, queryUrlMetadata } from "../api/storage";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { ChecksumField, TypeField } from "./fields";
import { findChecksum, kindOf, nameForKind, nameFromUrl, unpackedName, type UploadContent } from "./model";

interface Props {
  node: string;
  storage: string;
  contentTypes: readonly UploadContent[];
  onClose: () => void;
}

export function DownloadDialog({ node, storage, contentTypes, onClose }: Props) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [url, setUrl] = useState("");
  const [typedName, setTypedName] = useState<string>();
  const [pickedKind, setPickedKind] = useState<UploadContent>();
  const [checksum, setChecksum] = useState("");
  const [verify, setVerify] = useState(true);
  const { errors, attempt, ...state } = useAttempt("url", "filename", "checksum");
  const address = /^https?:\/\//i.test(url) || url === "" ? url : `https://${url}`;
  const { name: urlName, compression } = unpackedName(nameFromUrl(address));
  const kind = pickedKind ?? kindOf(typedName ?? urlName, contentTypes) ?? contentTypes[0] ?? "iso";
  const name = typedName ?? nameForKind(kind, urlName);
  const parsedChecksum = findChecksum(checksum);
  const submit = () =>
    attempt(async () => {
      const parameters = {
        content: kind,
        filename: nameForKind(kind, name),
        url: address,
        compression,
        ...parsedChecksum,
        "verify-certificates": verify ? undefined : 0,
      };
      if (kindOf(name, contentTypes) === undefined && typedName === undefined) {
        // Ask for the file's name, because a URL such as …/download?id=5 does not contain it.
        const metadata = await queryUrlMetadata(node, address, verify);
        if (metadata.filename) {
          const detectedKind = kindOf(metadata.filename, contentTypes) ?? kind;
          Object.assign(parameters, {
            content: pickedKind ?? detectedKind,
            filename: nameForKind(pickedKind ?? detectedKind, metadata.filename),
          });
        }
      }
      follow(await download(node, storage, parameters));
      onClose();
    });
  return (
    <Dialog
      title={t.files.downloadTo(storage)}
      attempt={state}
      submit={t.files.fetch}
      ready={url !== "" && (checksum === "" || parsedChecksum !== undefined)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field
        id="url"
        label={t.files.url}
        value={url}
        onChange={setUrl}
        placeholder="https://…"
        error={errors.url}
      />
      <TypeField contentTypes={contentTypes} value={kind} onChange={setPickedKind} />
      <Field
        id="filename"
        label={t.files.name}
        value={name}
        onChange={setTypedName}
        error={errors.filename}
      />
      <ChecksumField value={checksum} onChange={setChecksum} error={errors.checksum} />
      <CheckField id="verify" label={t.files.verify} checked={verify} onChange={setVerify} />
    </Dialog>
  );
}
