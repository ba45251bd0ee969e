/** Settings → Certificates: the certificates of a node's page, the cluster's CA, and ACME. */

import { Button } from "@patternfly/react-core";
import { useOwnId } from "../access/parts";
import { ROOT } from "../api/access";
import { useRights } from "../api/rights";
import {
  installCertificate,
  removeCertificate,
  renewCertificate,
  useCertificates,
  type CertificateRow,
} from "../api/settings";
import { Accounts } from "../certificates/Accounts";
import { Orders } from "../certificates/Orders";
import { Plugins } from "../certificates/Plugins";
import { useAdminText } from "../i18n/admin";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { ForNode } from "../node/ForNode";
import { ConfirmDialog, FormDialog } from "../shell/FormDialog";
import { useChangeRefusal, useDialog } from "../shell/ListPanel";
import { Loading } from "../shell/Loading";
import { Act, Facts, Panel } from "../shell/parts";
import { filled } from "../shell/values";
import { StateText } from "../tree/icons";
import type { Cluster } from "../tree/model";

/** The files by their jobs. The page uses the first one that exists. */
const FILES = {
  custom: "pveproxy-ssl.pem",
  former: "former-ssl.pem",
  generated: "pve-ssl.pem",
  ca: "pve-root-ca.pem",
};
const WARNING_S = 30 * 86_400;

export function CertificatesTab({ cluster }: { cluster: Cluster }) {
  const may = useRights();
  return (
    <div className="kv-stack">
      <ForNode nodes={cluster.nodes}>
        {(node) => <Certificates key={node} node={node} cluster={cluster} />}
      </ForNode>
      {may("/", "Sys.Modify") && (
        <>
          <Accounts cluster={cluster} />
          <Plugins cluster={cluster} />
        </>
      )}
    </div>
  );
}

function Certificates({ node, cluster }: { node: string; cluster: Cluster }) {
  const t = useText();
  const { certificates: c } = useAdminText();
  const isRoot = useOwnId() === ROOT;
  const refused = useChangeRefusal(cluster)(`/nodes/${node}`, "Sys.Modify");
  const { data, error, dataUpdatedAt } = useCertificates(node);
  const { dialog, open, close } = useDialog();
  if (!data) return <Loading error={error} />;
  const [custom, former, generated, ca] = Object.values(FILES).map((name) =>
    data.find(({ filename }) => filename === name),
  );
  const facts = (row: CertificateRow) => (
    <CertificateFacts row={row} isUsed={row === (custom ?? former ?? generated)} now={dataUpdatedAt / 1000} />
  );
  const install = () =>
    open(
      <FormDialog
        title={c.installOn(node)}
        submit={c.install}
        large
        initial={{}}
        fields={() => [
          {
            name: "certificates",
            label: c.chain,
            kind: "file",
            hint: c.chainHint,
            placeholder: "-----BEGIN CERTIFICATE-----",
            isRequired: true,
          },
          {
            name: "key",
            label: c.key,
            kind: "file",
            hint: custom ? c.keepKey : c.keyHint,
            isRequired: !custom,
          },
        ]}
        save={(values) => installCertificate(node, filled(values))}
        onClose={close}
      >
        <p>{c.reload}</p>
      </FormDialog>,
    );
  const remove = () =>
    open(
      <ConfirmDialog
        title={c.removeAsk(node)}
        text={`${c.removeText} ${c.reload}`}
        run={() => removeCertificate(node)}
        onClose={close}
      />,
    );
  const renew = () =>
    open(
      <ConfirmDialog
        title={c.renewAsk(node)}
        text={`${c.renewText} ${c.reload}`}
        submit={c.renew}
        run={() => renewCertificate(node)}
        onClose={close}
      />,
    );
  return (
    <>
      <Orders node={node} cluster={cluster} hasCustom={custom !== undefined} />
      <Panel
        title={c.custom}
        aside={
          <span className="kv-actions">
            {custom && <Act name={t.account.remove} refused={refused} onClick={remove} />}
            <Act name={custom ? c.replace : c.install} refused={refused} onClick={install} />
          </span>
        }
      >
        {custom ? facts(custom) : <p className="kv-quiet">{c.none(node)}</p>}
      </Panel>
      {former && <Panel title={c.former}>{facts(former)}</Panel>}
      {generated && (
        <Panel
          title={c.generated}
          aside={<Act name={c.renew} refused={isRoot ? refused : c.onlyRoot} onClick={renew} />}
        >
          {facts(generated)}
        </Panel>
      )}
      {ca && (
        <Panel
          title={c.ca}
          aside={
            <Button
              size="sm"
              variant="secondary"
              component="a"
              download={ca.filename}
              href={`data:application/x-pem-file,${encodeURIComponent(ca.pem)}`}
            >
              {c.download}
            </Button>
          }
        >
          <p className="kv-quiet">{c.caText}</p>
          {facts(ca)}
        </Panel>
      )}
      {dialog}
    </>
  );
}

function CertificateFacts({ row, isUsed, now }: { row: CertificateRow; isUsed: boolean; now: number }) {
  const { t, language } = useLanguage();
  const { certificates: c } = useAdminText();
  if (row.notafter === undefined) return <p className="kv-bad">{c.invalid(row.filename)}</p>;
  const left = row.notafter - now;
  const end = dateAndTime(row.notafter, language);
  return (
    <Facts
      facts={[
        [
          t.column.state,
          isUsed ? <StateText state={left > 0 ? "online" : "offline"} text={c.used} /> : undefined,
        ],
        [c.names, row.san?.join(", ")],
        [
          c.until,
          left > WARNING_S ? (
            end
          ) : (
            <span className={left > 0 ? "kv-late" : "kv-bad"}>{left > 0 ? c.soon(end) : c.expired(end)}</span>
          ),
        ],
        [c.issuer, row.issuer],
        [c.fingerprint, <span className="kv-mono">{row.fingerprint}</span>],
      ]}
    />
  );
}
