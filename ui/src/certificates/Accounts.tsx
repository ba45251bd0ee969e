/** The cluster's accounts at CAs: their list, and the dialogs that register and change them. */

import { useRef, useState } from "react";
import { useOwnId } from "../access/parts";
import { ROOT } from "../api/access";
import {
  askDirectory,
  changeAccount,
  deactivateAccount,
  readAccount,
  readDirectories,
  registerAccount,
  useAccounts,
  type AccountDetails,
  type Directory,
  type Meta,
} from "../api/acme";
import { succeeds } from "../api/containers";
import { refreshAll } from "../api/live";
import { useAcmeText } from "../i18n/acme";
import { useText } from "../i18n/text";
import { Failure, useAttempt } from "../shell/form";
import { FormDialog } from "../shell/FormDialog";
import { ListPanel, useChangeRefusal, useDialog } from "../shell/ListPanel";
import { Facts } from "../shell/parts";
import { filled, withoutDefaults, type Values } from "../shell/values";
import type { Cluster } from "../tree/model";
import { linkOf } from "./model";

/** Waits for a task, so that its dialog can show the CA's refusal. */
async function finished(started: Promise<string>): Promise<void> {
  const upid = await started;
  await succeeds(upid.split(":")[1] ?? "", upid, () => true);
  void refreshAll();
}

/** Returns why the user can't change accounts now, if that is so. */
export function useAccountRefusal(cluster: Cluster): string | undefined {
  const a = useAcmeText();
  const refused = useChangeRefusal(cluster)("/", "Sys.Modify");
  return useOwnId() === ROOT ? refused : a.onlyRoot;
}

export function Accounts({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const a = useAcmeText();
  const list = useAccounts();
  const refused = useAccountRefusal(cluster);
  const { dialog, open, close } = useDialog();
  const { failure, attempt } = useAttempt();
  const add = async () =>
    open(<Registration directories={await readDirectories()} isFirst={!list.data?.length} onClose={close} />);
  const edit = async (name: string) =>
    open(<ContactDialog name={name} account={await readAccount(name)} onClose={close} />);
  const deactivate = (name: string) =>
    open(
      <FormDialog
        title={a.deactivateAsk(name)}
        submit={a.deactivate}
        affects={{ type: "acme-account", id: name }}
        initial={{ force: "0" }}
        fields={() => [{ name: "force", label: a.force, kind: "check" }]}
        save={(values) => finished(deactivateAccount(name, values))}
        onClose={close}
      >
        <p>{a.deactivateText}</p>
      </FormDialog>,
    );
  return (
    <>
      <Failure text={failure} />
      <ListPanel
        title={a.accounts}
        text={a.accountsText}
        empty={a.noAccounts}
        list={list}
        nameOf={({ name }) => name}
        columns={[[a.name, ({ name }) => name]]}
        add={{ refused, run: () => void attempt(add) }}
        actions={({ name }) => [
          { name: t.ha.edit, refused, run: () => void attempt(() => edit(name)) },
          { name: a.deactivate, refused, run: () => deactivate(name) },
        ]}
      />
      {dialog}
    </>
  );
}

interface RegistrationProps {
  directories: readonly Directory[];
  isFirst: boolean;
  onClose: () => void;
  /** Is called instead of `onClose` after a success, with the account's name. */
  onDone?: (name: string) => void;
}

/** Registers an account in two steps. The node contacts the CA only when the user has finished the first. */
export function Registration({ directories, isFirst, onClose, onDone = onClose }: RegistrationProps) {
  const a = useAcmeText();
  const [chosen, choose] = useState<{ values: Values; meta: Meta }>();
  // A form closes in the same way after a success and after "Cancel".
  const afterClose = useRef<() => void>(undefined);
  const close = () => {
    const next = afterClose.current ?? onClose;
    afterClose.current = undefined;
    next();
  };
  if (!chosen)
    return (
      <FormDialog
        key="ca"
        title={a.register}
        submit={a.next}
        initial={{ ca: directories[0]?.url ?? "", name: isFirst ? "default" : "" }}
        fields={({ ca }) => [
          { name: "contact", label: a.contact, hint: a.contactHint, isRequired: true },
          {
            name: "ca",
            label: a.ca,
            kind: "select",
            hint: a.caHint,
            options: [
              ...directories.map(({ name, url }) => ({ value: url, label: name })),
              { value: "", label: a.otherCa },
            ],
          },
          ca === "" && { name: "directory", label: a.directory, isRequired: true },
          { name: "name", label: a.name, isRequired: true, isRare: isFirst },
        ]}
        save={async ({ ca = "", directory = ca, ...others }) => {
          const meta = await askDirectory(directory.trim());
          afterClose.current = () => choose({ values: { ...others, directory: directory.trim() }, meta });
        }}
        onClose={close}
      >
        <p>{a.registerText}</p>
      </FormDialog>
    );
  const { termsOfService: terms, externalAccountRequired } = chosen.meta;
  const binding = { isRequired: Boolean(externalAccountRequired), isRare: !externalAccountRequired };
  return (
    <FormDialog
      key="terms"
      title={a.register}
      submit={a.registerNow}
      initial={chosen.values}
      fields={() => [
        terms !== undefined && { name: "agreed", label: a.agree, kind: "check", isRequired: true },
        { name: "eab-kid", label: a.keyId, hint: a.bindingHint, ...binding },
        { name: "eab-hmac-key", label: a.hmacKey, kind: "secret", ...binding },
        { name: "contact", label: a.contact, isRequired: true, isRare: true },
        { name: "name", label: a.name, isRequired: true, isRare: true },
      ]}
      save={async ({ agreed, ...values }) => {
        if (agreed === "0") throw new Error(a.mustAgree);
        const account = filled({ ...chosen.values, ...values, tos_url: terms ?? "" });
        const defaults = { name: "default", directory: directories[0]?.url ?? "" };
        await finished(registerAccount(withoutDefaults(account, defaults)));
        afterClose.current = () => onDone(values.name ?? "");
      }}
      onClose={close}
    >
      <Facts
        facts={[
          [a.ca, chosen.values.directory],
          [a.terms, terms && <Address url={terms} />],
        ]}
      />
    </FormDialog>
  );
}

const Address = ({ url }: { url: string }) =>
  linkOf(url) ? (
    <a href={url} target="_blank" rel="noreferrer">
      {url}
    </a>
  ) : (
    url
  );

interface ContactProps {
  name: string;
  account: AccountDetails;
  onClose: () => void;
}

function ContactDialog({ name, account, onClose }: ContactProps) {
  const a = useAcmeText();
  const contact = (account.account.contact ?? []).map((each) => each.replace(/^mailto:/, "")).join(", ");
  return (
    <FormDialog
      title={a.accountTitle(name)}
      submit={a.save}
      initial={{ contact }}
      fields={() => [{ name: "contact", label: a.contact, isRequired: true }]}
      save={(values) => finished(changeAccount(name, values))}
      onClose={onClose}
    >
      <Facts
        facts={[
          [a.ca, account.directory],
          [a.terms, account.tos && <Address url={account.tos} />],
        ]}
      />
    </FormDialog>
  );
}
