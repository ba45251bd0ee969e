/** The view of one storage, as one node reports it. */

import { Alert } from "@patternfly/react-core";
import { storagePath } from "../api/paths";
import { useRights } from "../api/rights";
import { Graphs } from "../graphs/Graphs";
import { useText } from "../i18n/text";
import { ProblemsOf } from "../problems/ProblemsPanel";
import { laterView } from "../shell/later";
import { ByteUsage, Facts, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { StateText, StorageIcon } from "../tree/icons";
import { storageState, type Cluster, type Storage } from "../tree/model";
import { contentLabels } from "./StoragesTable";

const CephHealth = laterView(async () => (await import("../storage/CephHealth")).default);
const UsagePanel = laterView(async () => (await import("../storage/UsagePanel")).default);
const Content = laterView(async () => (await import("../storage/Content")).default);

export function StorageView({ storage, cluster }: { storage: Storage; cluster: Cluster }) {
  const t = useText();
  const { nodes } = cluster;
  const { name, node, available, resource } = storage;
  const path = storagePath(node, name);
  const hasRight = useRights();
  const showsCeph =
    ["rbd", "cephfs"].includes(resource.plugintype ?? "") &&
    ["Sys.Audit", "Datastore.Audit"].some((right) => hasRight("/", right));
  const state = storageState(storage);
  const nodesWithStorage = nodes.filter((member) => member.storages.some((other) => other.name === name));
  return (
    <>
      <header className="kv-head">
        <h1>
          <StorageIcon storage={storage} /> {name}
        </h1>
        <StateText state={state} text={t.state[state]} />
        <a href={hrefOf({ view: "node", node })}>{t.guest.onNode(node)}</a>
      </header>
      {!available && <Alert isInline variant="warning" title={t.storageView.silent(name, node)} />}
      <div className="kv-stack">
        <ProblemsOf object={{ type: "storage", id: name }} cluster={cluster} />
        <Panel title={t.nodeView.status}>
          <Facts
            isWide
            facts={[
              [
                t.fact.room,
                resource.maxdisk ? (
                  <ByteUsage name={t.fact.room} used={resource.disk} total={resource.maxdisk} />
                ) : undefined,
              ],
              [t.fact.kind, resource.plugintype],
              [t.fact.content, contentLabels(storage, t)],
              [
                t.nodes,
                <span className="kv-inline">
                  {nodesWithStorage.map((member) =>
                    member.name === node ? (
                      <span key={node}>{node}</span>
                    ) : (
                      <a
                        key={member.name}
                        href={hrefOf({ view: "storage", node: member.name, storage: name })}
                      >
                        {member.name}
                      </a>
                    ),
                  )}
                </span>,
              ],
              [t.fact.shared, resource.shared ? t.storageView.shared : t.storageView.notShared],
            ]}
          />
        </Panel>
        {showsCeph && <CephHealth node={node} storage={name} />}
        {available && resource.plugintype !== "esxi" && (
          <UsagePanel key={`usage ${path}`} storage={storage} cluster={cluster} />
        )}
        {available && <Content key={`${node}/${name}`} storage={storage} cluster={cluster} />}
        {available && <Graphs key={path} kind="storage" path={path} />}
      </div>
    </>
  );
}
