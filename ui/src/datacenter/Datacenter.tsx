/** The view of the whole cluster, with its tabs. */

import type { ReactNode } from "react";
import { useRights } from "../api/rights";
import { GuestsTable } from "../guest/GuestsTable";
import { useText } from "../i18n/text";
import { ProblemsPanel } from "../problems/ProblemsPanel";
import { laterView } from "../shell/later";
import { Panel } from "../shell/parts";
import { PlaceTabs } from "../shell/PlaceTabs";
import type { Tab } from "../shell/route";
import type { Cluster } from "../tree/model";
import { Summary } from "./Summary";

/** These tabs are loaded lazily, because they have many dialogs that most sessions never open. */
const ClusterTab = laterView(async () => (await import("../cluster/ClusterTab")).ClusterTab);
const StoragesTab = laterView(async () => (await import("../storage/StoragesTab")).StoragesTab);
const JobsTab = laterView(async () => (await import("../backup/JobsTab")).JobsTab);
const HaTab = laterView(async () => (await import("../ha/HaTab")).HaTab);
const PoolsTab = laterView(async () => (await import("../pools/PoolsTab")).PoolsTab);
const RealmsTab = laterView(async () => (await import("../realms/RealmsTab")).RealmsTab);
const NotificationsTab = laterView(
  async () => (await import("../notifications/NotificationsTab")).NotificationsTab,
);

export function Datacenter({ cluster, tab = "summary" }: { cluster: Cluster; tab?: Tab<"datacenter"> }) {
  const t = useText();
  const canAudit = useRights()("/", "Sys.Audit");
  const guestsPanel = () => (
    <Panel title={t.guests}>
      {cluster.guests.length > 0 ? (
        <GuestsTable guests={cluster.guests} cluster={cluster} showNode />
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
    cluster: () => <ClusterTab cluster={cluster} />,
    storage: () => <StoragesTab cluster={cluster} />,
    backups: () => <JobsTab cluster={cluster} />,
    ha: () => <HaTab cluster={cluster} />,
    notifications: () => <NotificationsTab />,
    pools: () => <PoolsTab cluster={cluster} />,
    realms: () => <RealmsTab />,
    guests: guestsPanel,
  };
  return (
    <>
      <header className="kv-head">
        <h1>{t.datacenter}</h1>
        {canAudit && <span className="kv-quiet">{cluster.name ?? t.standalone}</span>}
      </header>
      <PlaceTabs route={{ view: "datacenter", tab }} />
      {views[tab]()}
    </>
  );
}
