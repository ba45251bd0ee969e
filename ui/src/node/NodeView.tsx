/** The view of one node: its state and its guests. */

import { useDeferredValue, type ReactNode } from "react";
import { Alert } from "@patternfly/react-core";
import { useNodeStatus } from "../api/live";
import { nodePath } from "../api/paths";
import { useRights } from "../api/rights";
import type { NodeStatus } from "../api/types";
import { ReadFailure } from "../errors/Failure";
import { Graphs } from "../graphs/Graphs";
import { GuestsTable } from "../guest/GuestsTable";
import { NodeOutlookPanel } from "../ha/Outlook";
import { useLanguage, useText } from "../i18n/text";
import { decimal, duration } from "../i18n/units";
import { ProblemsOf } from "../problems/ProblemsPanel";
import { laterView } from "../shell/later";
import { Act, ByteUsage, CpuUsage, Facts, Panel, type Fact } from "../shell/parts";
import { PlaceTabs } from "../shell/PlaceTabs";
import type { Tab } from "../shell/route";
import { TasksPanel } from "../tasks/TasksPanel";
import { NodeIcon, NodeStateText, StateText } from "../tree/icons";
import { useBeginNodeAction, useNodeChoices } from "./NodeActions";
import { StoragesTable } from "./StoragesTable";
import {
  isInMaintenance,
  isLost,
  isOffAsPlanned,
  shownNodeState,
  type Cluster,
  type Node,
} from "../tree/model";

const DisksTab = laterView(async () => (await import("../disks/DisksTab")).DisksTab);
const NetworkTab = laterView(async () => (await import("../network/NetworkTab")).default);
const FirewallTab = laterView(async () => (await import("../firewall/FirewallTab")).NodeFirewall);
const PciDevicesTab = laterView(async () => (await import("../mappings/PciDevicesTab")).PciDevicesTab);
const UpdatesTab = laterView(async () => (await import("./UpdatesTab")).UpdatesTab);
const Journal = laterView(async () => (await import("../logs/Journal")).Journal);
const TerminalConsole = laterView(async () => (await import("../console/TerminalConsole")).TerminalConsole);

export function NodeView({
  node,
  cluster,
  tab = "summary",
}: {
  node: Node;
  cluster: Cluster;
  tab?: Tab<"node">;
}) {
  const t = useText();
  const status = useNodeStatus(node.name);
  const choices = useNodeChoices(node, cluster);
  const begin = useBeginNodeAction();
  const offline = node.state === "offline";
  const canAudit = useRights()(`/nodes/${node.name}`, "Sys.Audit");
  const views: Record<Tab<"node">, () => ReactNode> = {
    summary: () => <Summary node={node} cluster={cluster} status={status.data} canAudit={canAudit} />,
    disks: () => <DisksTab node={node.name} cluster={cluster} />,
    network: () => <NetworkTab node={node.name} />,
    firewall: () => <FirewallTab node={node.name} cluster={cluster} />,
    devices: () => <PciDevicesTab node={node.name} />,
    updates: () => <UpdatesTab node={node.name} />,
    shell: () => <TerminalConsole path={nodePath(node.name)} label={node.name} place={{ node: node.name }} />,
    journal: () => <Journal node={node.name} />,
    tasks: () => <TasksPanel scope={{ nodes: [node.name] }} emptyText={t.nodeView.noTasks} />,
  };
  return (
    <>
      <header className="kv-head">
        <h1>
          <NodeIcon node={node} /> {node.name}
        </h1>
        <NodeStateText node={node} />
        {isInMaintenance(node) && shownNodeState(node) !== "maintenance" && (
          <StateText state="maintenance" text={t.state.maintenance} />
        )}
        <div className="kv-actions" role="toolbar" aria-label={t.guest.actions}>
          {choices.map(({ action, refused }) => (
            <Act
              key={action}
              name={t.power.names[action]}
              refused={refused}
              onClick={() => begin(node.name, action)}
            />
          ))}
        </div>
      </header>
      {isLost(node) && <Alert isInline variant="warning" title={t.nodeView.offline(node.name)} />}
      {status.error && !offline && canAudit && <ReadFailure error={status.error} />}
      <PlaceTabs route={{ view: "node", node: node.name, tab }} />
      {views[tab]()}
    </>
  );
}

function Summary({
  node,
  cluster,
  status,
  canAudit,
}: {
  node: Node;
  cluster: Cluster;
  status: NodeStatus | undefined;
  canAudit: boolean;
}) {
  const t = useText();
  const canAuditCluster = useRights()("/", "Sys.Audit");
  // What lies below the guests is drawn after the first paint.
  const isPainted = useDeferredValue(true, false);
  return (
    <div className="kv-stack">
      <ProblemsOf object={{ type: "node", id: node.name }} cluster={cluster} />
      {canAudit && (
        <Panel title={t.nodeView.status}>
          <StatusFacts node={node} status={status} />
        </Panel>
      )}
      <Panel title={t.guests}>
        {node.guests.length > 0 ? (
          <GuestsTable guests={node.guests} cluster={cluster} />
        ) : (
          <p className="kv-quiet">{t.nodeView.noGuests}</p>
        )}
      </Panel>
      {isPainted && canAudit && node.state !== "offline" && <Graphs kind="node" path={nodePath(node.name)} />}
      {isPainted && canAuditCluster && <NodeOutlookPanel node={node.name} cluster={cluster} />}
      {node.storages.length > 0 && (
        <Panel title={t.storages}>
          <StoragesTable storages={node.storages} />
        </Panel>
      )}
    </div>
  );
}

function StatusFacts({ node, status }: { node: Node; status: NodeStatus | undefined }) {
  const { t, language } = useLanguage();
  const { resource } = node;
  const memory =
    resource?.mem === undefined ? status?.memory : { used: resource.mem, total: resource.maxmem };
  const uptime = resource?.uptime ?? status?.uptime;
  const kernel = status?.["current-kernel"];
  const figures: Fact[] = [
    [
      t.fact.cpu,
      <CpuUsage share={resource?.cpu ?? status?.cpu} cpus={resource?.maxcpu ?? status?.cpuinfo.cpus} />,
    ],
    [t.fact.memory, <ByteUsage name={t.fact.memory} used={memory?.used} total={memory?.total} />],
    [
      t.fact.disk,
      status?.rootfs && (
        <ByteUsage name={t.fact.disk} used={status.rootfs.used} total={status.rootfs.total} />
      ),
    ],
    [t.fact.load, status?.loadavg.map((load) => decimal(Number(load), 2, language)).join(" · ")],
    [t.fact.uptime, uptime === undefined ? undefined : duration(uptime)],
  ];
  // Only a lost node's view says that its figures are old. A node that is off as planned has none.
  const shown = isOffAsPlanned(node) ? [] : figures;
  return (
    <Facts
      isWide
      facts={[
        ...shown,
        [t.column.address, node.address],
        [t.fact.processor, status?.cpuinfo.model],
        [t.fact.kernel, [kernel?.sysname, kernel?.release].filter(Boolean).join(" ")],
        [t.fact.version, status?.pveversion],
      ]}
    />
  );
}
