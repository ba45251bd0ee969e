/** The views of the whole cluster: the sections of the navigation, each with its tabs. */

import type { ReactNode } from "react";
import { useRights } from "../api/rights";
import { AllGuestsTable } from "../guest/GuestsTable";
import { OutlookTable } from "../ha/Outlook";
import { useText, WordsFor } from "../i18n/text";
import { ProblemsPanel } from "../problems/ProblemsPanel";
import { laterView } from "../shell/later";
import { Panel } from "../shell/parts";
import { PlaceTabs } from "../shell/PlaceTabs";
import { sectionOf, type DatacenterRoute, type Tab } from "../shell/route";
import { TasksPanel } from "../tasks/TasksPanel";
import { hasPeers, isVm, type Cluster } from "../tree/model";
import { NodesPanel } from "./NodesTable";
import { Summary } from "./Summary";

/** These tabs are loaded lazily, because they have many dialogs that most sessions never open. */
const ClusterTab = laterView(async () => (await import("../cluster/ClusterTab")).ClusterTab);
const RollingTab = laterView(async () => (await import("../rolling/RollingTab")).RollingTab);
const SelfTestTab = laterView(async () => (await import("../selftest/SelfTestTab")).SelfTestTab);
const StoragesTab = laterView(async () => (await import("../storage/StoragesTab")).StoragesTab);
const NetworksTab = laterView(async () => (await import("../networks/NetworksTab")).NetworksTab);
const CoverageTab = laterView(async () => (await import("../protection/CoverageTab")).CoverageTab);
const SnapshotJobsTab = laterView(async () => (await import("../snapshots/JobsTab")).JobsTab);
const JobsTab = laterView(async () => (await import("../backup/JobsTab")).JobsTab);
const JobsOverview = laterView(async () => (await import("../replication/JobsOverview")).JobsOverview);
const HaTab = laterView(async () => (await import("../ha/HaTab")).HaTab);
const ChangesTab = laterView(async () => (await import("../logs/ChangesTab")).ChangesTab);
const ClusterLogTab = laterView(async () => (await import("../logs/ClusterLogTab")).ClusterLogTab);
const JournalTab = laterView(async () => (await import("../logs/Journal")).JournalTab);
const UsersTab = laterView(async () => (await import("../access/UsersTab")).UsersTab);
const PermissionsTab = laterView(async () => (await import("../access/PermissionsTab")).PermissionsTab);
const AllTokensTab = laterView(async () => (await import("../access/AllTokensTab")).AllTokensTab);
const ClusterOptionsTab = laterView(
  async () => (await import("../settings/ClusterOptionsTab")).ClusterOptionsTab,
);
const CertificatesTab = laterView(async () => (await import("../settings/CertificatesTab")).CertificatesTab);
const PoolsTab = laterView(async () => (await import("../pools/PoolsTab")).PoolsTab);
const MappingsTab = laterView(async () => (await import("../mappings/MappingsTab")).MappingsTab);
const RealmsTab = laterView(async () => (await import("../realms/RealmsTab")).RealmsTab);
const FirewallTab = laterView(async () => (await import("../firewall/FirewallTab")).ClusterFirewall);
const MetricsTab = laterView(async () => (await import("../metrics/MetricsTab")).MetricsTab);
const NotificationsTab = laterView(
  async () => (await import("../notifications/NotificationsTab")).NotificationsTab,
);

export function Datacenter({ cluster, route }: { cluster: Cluster; route: DatacenterRoute }) {
  const t = useText();
  const section = sectionOf(route);
  const canAudit = useRights()("/", "Sys.Audit");
  const nodeNames = (offline: boolean) =>
    cluster.nodes.filter(({ state }) => (state === "offline") === offline).map(({ name }) => name);
  const guestsPanel = () => (
    <Panel title={t.guests}>
      {cluster.guests.length > 0 ? (
        <AllGuestsTable cluster={cluster} />
      ) : (
        <p className="kv-quiet">{t.noGuests}</p>
      )}
    </Panel>
  );
  const views: Record<Tab<"datacenter">, () => ReactNode> = {
    summary: () =>
      canAudit ? (
        <Summary cluster={cluster} />
      ) : (
        <div className="kv-stack">
          <ProblemsPanel cluster={cluster} />
          {guestsPanel()}
        </div>
      ),
    guests: guestsPanel,
    nodes: () => (
      <div className="kv-stack">
        <NodesPanel cluster={cluster} />
        {canAudit && hasPeers(cluster) && <OutlookTable cluster={cluster} />}
      </div>
    ),
    updates: () => <RollingTab cluster={cluster} />,
    selftest: () => <SelfTestTab cluster={cluster} />,
    storage: () => <StoragesTab cluster={cluster} />,
    networks: () => <NetworksTab cluster={cluster} />,
    coverage: () => <CoverageTab cluster={cluster} />,
    snapshots: () => <SnapshotJobsTab cluster={cluster} />,
    backups: () => <JobsTab cluster={cluster} />,
    replication: () => <JobsOverview cluster={cluster} />,
    ha: () => <HaTab cluster={cluster} />,
    tasks: () => (
      <TasksPanel scope={{ nodes: nodeNames(false), offline: nodeNames(true) }} emptyText={t.tasks.none} />
    ),
    changes: () => <ChangesTab cluster={cluster} />,
    log: () => <ClusterLogTab />,
    journal: () => <JournalTab cluster={cluster} />,
    cluster: () => <ClusterTab cluster={cluster} />,
    users: () => <UsersTab cluster={cluster} />,
    permissions: () => <PermissionsTab cluster={cluster} />,
    tokens: () => <AllTokensTab cluster={cluster} />,
    realms: () => <RealmsTab cluster={cluster} />,
    pools: () => <PoolsTab cluster={cluster} />,
    mappings: () => <MappingsTab cluster={cluster} />,
    notifications: () => <NotificationsTab />,
    firewall: () => <FirewallTab cluster={cluster} />,
    metrics: () => <MetricsTab cluster={cluster} />,
    options: () => <ClusterOptionsTab cluster={cluster} />,
    certificates: () => <CertificatesTab cluster={cluster} />,
  };
  return (
    <>
      <header className="kv-head">
        <h1>{section === "overview" ? t.datacenter : t.section[section]}</h1>
        {canAudit && section === "overview" && (
          <span className="kv-quiet">{cluster.name ?? t.standalone}</span>
        )}
      </header>
      <PlaceTabs route={route} />
      <WordsFor type={cluster.guests.every(isVm) ? "qemu" : "both"}>
        {views[route.tab ?? "summary"]()}
      </WordsFor>
    </>
  );
}
