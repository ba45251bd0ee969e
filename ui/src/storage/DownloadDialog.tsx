/** The dialog that makes a node download a file from a URL to a storage. */

import { useState } from "react";
import { download, lookAt } from "../api/storage";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { ChecksumField, TypeField } from "./fields";
import { checksumIn, kindOf, nameAs, nameIn, type UploadContent } from "./model";

interface Props {
  node: string;
  storage: string;
  taken: readonly UploadContent[];
  onClose: () => void;
}

export function DownloadDialog({ node, storage, taken, onClose }: Props) {
  const t = useText();
  const { follow } = useTaskFocus();
  const [url, setUrl] = useState("");
  const [named, setNamed] = useState<string>();
  const [picked, setPicked] = useState<UploadContent>();
  const [checksum, setChecksum] = useState("");
  const [verify, setVerify] = useState(true);
  const { errors, attempt, ...state } = useAttempt("url", "filename", "checksum");
  const address = /^https?:\/\//i.test(url) || url === "" ? url : `https://${url}`;
  const guess = nameIn(address);
  const kind = picked ?? kindOf(named ?? guess, taken) ?? taken[0] ?? "iso";
  const name = named ?? nameAs(kind, guess);
  const sum = checksumIn(checksum);
  const submit = () =>
    attempt(async () => {
      const wanted = { content: kind, filename: nameAs(kind, name), url: address, ...sum, "verify-certificates": verify ? undefined : 0 };
      if (kindOf(name, taken) === undefined && named === undefined) {
        // Ask for the file's name, because a URL such as …/download?id=5 does not contain it.
        const offer = await lookAt(node, address, verify);
        if (offer.filename) {
          const told = kindOf(offer.filename, taken) ?? kind;
          Object.assign(wanted, { content: picked ?? told, filename: nameAs(picked ?? told, offer.filename) });
        }
      }
      follow(await download(node, storage, wanted));
      onClose();
    });
  return (
    <Dialog
      title={t.files.downloadTo(storage)}
      attempt={state}
      submit={t.files.fetch}
      ready={url !== "" && (checksum === "" || sum !== undefined)}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <Field id="url" label={t.files.url} value={url} onChange={setUrl} placeholder="https://…" error={errors.url} />
      <TypeField taken={taken} value={kind} onChange={setPicked} />
      <Field id="filename" label={t.files.name} value={name} onChange={setNamed} error={errors.filename} />
      <ChecksumField value={checksum} onChange={setChecksum} error={errors.checksum} />
      <CheckField id="verify" label={t.files.verify} checked={verify} onChange={setVerify} />
    </Dialog>
  );
}
