/** A node's certificate from a CA: its domains, the state of its renewal, and the way to the first one. */

import { Alert } from "@patternfly/react-core";
import {
  changeAcmeSettings,
  orderCertificate,
  readDirectories,
  renewByAcme,
  revokeCertificate,
  useAccounts,
  useAcmeStatus,
  usePlugins,
  type AcmeStatus,
} from "../api/acme";
import { ReadFailure } from "../errors/Failure";
import { useAcmeText } from "../i18n/acme";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { plain } from "../shell/fields";
import { Failure, useAttempt } from "../shell/form";
import { ConfirmDialog, FormDialog, type FieldSpec } from "../shell/FormDialog";
import { useChangeRefusal, useDialog } from "../shell/ListPanel";
import { Act, Facts, Panel } from "../shell/parts";
import type { Values } from "../shell/values";
import { useTaskFocus } from "../tasks/focus";
import type { Cluster } from "../tree/model";
import { Registration, useAccountRefusal } from "./Accounts";
import { domainForm, domainOptions, NO_DOMAINS, rowsOf, STANDALONE } from "./model";

interface Props {
  node: string;
  cluster: Cluster;
  hasCustom: boolean;
}

export function Orders({ node, cluster, hasCustom }: Props) {
  const a = useAcmeText();
  const { data: status, error } = useAcmeStatus(node);
  const accounts = useAccounts().data;
  const { follow } = useTaskFocus();
  const { dialog, open, close } = useDialog();
  const { failure, attempt } = useAttempt();
  const refusal = useChangeRefusal(cluster);
  const accountRefused = useAccountRefusal(cluster);
  if (!status || !accounts) return error && <ReadFailure error={error} />;
  const [refused, settingsRefused] = [refusal(`/nodes/${node}`, "Sys.Modify"), refusal("/", "Sys.Modify")];
  const hasDomains = status.domains.length > 0;
  const isRenewed = hasDomains && hasCustom;
  const order = (names: string[]) =>
    open(<OrderDialog node={node} status={status} accounts={names} hasCustom={hasCustom} onClose={close} />);
  const begin = async () => {
    if (accounts.length > 0) {
      order(accounts.map(({ name }) => name));
      return;
    }
    const directories = await readDirectories();
    open(<Registration directories={directories} isFirst onClose={close} onDone={(name) => order([name])} />);
  };
  const confirm = (title: string, text: string, submit: string, run: () => Promise<unknown>) => () =>
    open(<ConfirmDialog title={title} text={text} submit={submit} run={run} onClose={close} />);
  const revoke = confirm(a.revokeAsk(node), a.revokeText, a.revoke, () =>
    revokeCertificate(node).then(follow),
  );
  const stop = confirm(a.stopAsk(node), a.stopText, a.stop, () => changeAcmeSettings(node, NO_DOMAINS));
  return (
    <Panel
      title={a.title}
      aside={
        <Act
          name={isRenewed ? a.change : a.get}
          primary={!hasCustom}
          refused={accounts.length > 0 ? settingsRefused : accountRefused}
          onClick={() => void attempt(begin)}
        />
      }
    >
      <Failure text={failure} />
      <Renewal status={status} />
      {hasDomains && (
        <p className="kv-actions kv-spaced">
          {isRenewed && (
            <>
              <Act
                name={a.renew}
                refused={refused}
                onClick={() => void attempt(() => renewByAcme(node).then(follow))}
              />
              <Act name={a.revoke} refused={refused} onClick={revoke} />
            </>
          )}
          <Act name={a.stop} refused={settingsRefused} onClick={stop} />
        </p>
      )}
      {dialog}
    </Panel>
  );
}

function Renewal({ status: { account, domains, renews_at, obstacle, error } }: { status: AcmeStatus }) {
  const a = useAcmeText();
  const { language } = useLanguage();
  const trouble = obstacle ?? error;
  const names = domains.map(({ domain, plugin }) => (
    <div key={domain}>
      {domain} <span className="kv-quiet">({plugin === STANDALONE ? a.byHttp : a.byDns(plugin)})</span>
    </div>
  ));
  return (
    <>
      {trouble !== undefined && (
        <Alert isInline variant="warning" component="h3" title={obstacle ? a.cannotOrder : a.failed}>
          {trouble}
        </Alert>
      )}
      {domains.length === 0 ? (
        <p className="kv-quiet">{a.text}</p>
      ) : (
        <Facts
          facts={[
            [a.domains, names],
            [a.account, account],
            [a.nextRenewal, renews_at && dateAndTime(renews_at, language)],
          ]}
        />
      )}
    </>
  );
}

interface OrderProps extends Omit<Props, "cluster"> {
  status: AcmeStatus;
  accounts: readonly string[];
  onClose: () => void;
}

function OrderDialog({ node, status, accounts, hasCustom, onClose }: OrderProps) {
  const a = useAcmeText();
  const { follow } = useTaskFocus();
  const plugins = usePlugins().data ?? [];
  const account = accounts.includes(status.account) ? status.account : (accounts[0] ?? "");
  const ways = [
    { value: "", label: a.byHttp },
    ...plugins.map(({ plugin }) => ({ value: plugin, label: a.byDns(plugin) })),
  ];
  const row = (values: Values, n: number): (FieldSpec | false)[] => [
    {
      name: `domain${n}`,
      label: a.domain(n + 1),
      placeholder: n === 0 ? `${node}.example.com` : a.optional,
      isHalf: true,
    },
    { name: `plugin${n}`, label: a.validation(n + 1), kind: "select", options: ways, isHalf: true },
    Boolean(values[`plugin${n}`]) && {
      name: `alias${n}`,
      label: a.alias(n + 1),
      hint: a.aliasHint,
      isRare: true,
    },
  ];
  return (
    <FormDialog
      title={a.getFor(node)}
      submit={a.order}
      large
      initial={{ ...domainForm(status), account }}
      fields={(values) => [
        ...rowsOf(values).flatMap((n) => row(values, n)),
        accounts.length > 1 && {
          name: "account",
          label: a.account,
          kind: "select",
          options: plain(accounts),
        },
      ]}
      save={async (values) => {
        await changeAcmeSettings(node, domainOptions(values, values.account ?? account, a));
        follow(await orderCertificate(node));
      }}
      onClose={onClose}
    >
      <p>{a.orderText}</p>
      <p>
        {hasCustom && `${a.replaces} `}
        {a.afterwards}
      </p>
    </FormDialog>
  );
}
