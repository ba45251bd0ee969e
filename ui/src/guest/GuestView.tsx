/** The view of one guest: its state, its configuration, its tasks, and its actions. */

import { useState, type ReactNode } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { mayAskAddresses, tellsAddresses, useAddresses } from "../api/addresses";
import { useHistory, type TaskScope } from "../api/history";
import { prefetchGuest, useGuestConfig, useGuestStatus } from "../api/live";
import { useNetworks } from "../api/networks";
import { guestPath } from "../api/paths";
import { type Live } from "../api/query";
import { useRights } from "../api/rights";
import type { GuestConfig, GuestStatus } from "../api/types";
import { Picture } from "../console/Picture";
import { ReadFailure } from "../errors/Failure";
import { Failures } from "../ha/Failures";
import { isRecoveredByHa, stateLabel } from "../ha/model";
import { Graphs } from "../graphs/Graphs";
import { useCheckText } from "../i18n/check";
import { useLanguage, useText, WordsFor } from "../i18n/text";
import { duration, moment } from "../i18n/units";
import { addressesIn, networkNamesOf } from "../networks/model";
import { guestsNodeText } from "../node/absence";
import { ProblemsOf } from "../problems/ProblemsPanel";
import { useAfterPaint } from "../shell/afterPaint";
import { laterView } from "../shell/later";
import { ByteUsage, CpuUsage, Facts, Panel, type Fact } from "../shell/parts";
import { PlaceTabs } from "../shell/PlaceTabs";
import { hrefOf, tabFor, type Tab } from "../shell/route";
import { TaskList } from "../tasks/TaskList";
import { TasksPanel } from "../tasks/TasksPanel";
import { GuestIcon, guestState, StateText } from "../tree/icons";
import {
  isNamed,
  isOffline,
  isPausedByHa,
  isVm,
  reportsMemory,
  shownState,
  stateOf,
  type Cluster,
  type Guest,
} from "../tree/model";
import { ActionButtons } from "./ActionButtons";
import { reachedBy } from "./bulk";
import { BulkDialog } from "./BulkButtons";
import { Protection } from "./Protection";
import { HARDWARE_RIGHTS, useRefusal } from "./refusal";
import { ServiceCheck } from "./ServiceCheck";
import { Tags } from "./Tags";
import { VmFacts } from "./VmFacts";

const RECENT_TASKS = 6;
/**
 * How many tasks to request.
 * It is more than `RECENT_TASKS`, because console sessions are filtered out afterwards.
 */
const REQUESTED_TASKS = 25;
const ConsoleTab = laterView(async () => (await import("../console/ConsoleTab")).default);
const LogTab = laterView(async () => (await import("../container/LogTab")).LogTab);
const HardwareTab = laterView(async () => (await import("../hardware/HardwareTab")).default);
const DevicesTab = laterView(async () => (await import("../container/DevicesTab")).DevicesTab);
const ContainerFacts = laterView(async () => (await import("../container/ContainerFacts")).ContainerFacts);
const ApplicationPanel = laterView(
  async () => (await import("../container/ApplicationPanel")).ApplicationPanel,
);
const CloudInitTab = laterView(async () => (await import("../cloudinit/CloudInitTab")).default);
const OptionsTab = laterView(async () => (await import("../options/OptionsTab")).default);
const TimelineTab = laterView(async () => (await import("../timeline/TimelineTab")).default);
const ReplicationTab = laterView(async () => (await import("../replication/ReplicationTab")).default);
const FirewallTab = laterView(async () => (await import("../firewall/FirewallTab")).GuestFirewall);
const Recovery = laterView(async () => (await import("../replication/Recovery")).Recovery);

/** The privileges that allow changes in each tab. Any one of them is enough. */
const EDIT_PRIVILEGES: Partial<Record<Tab<"guest">, readonly string[]>> = {
  hardware: HARDWARE_RIGHTS,
  resources: ["VM.Config.Memory", "VM.Config.CPU", "VM.Config.Disk"],
  network: ["VM.Config.Network"],
  cloudinit: ["VM.Config.Cloudinit"],
  options: ["VM.Config.Options"],
  timeline: ["VM.Snapshot", "VM.Snapshot.Rollback", "VM.Backup", "VM.Replicate", "VM.Clone"],
  replication: ["VM.Replicate"],
  firewall: ["VM.Config.Network"],
};

interface Props {
  guest: Guest;
  cluster: Cluster;
  tab?: Tab<"guest"> | undefined;
}

export function GuestView({ guest, cluster, tab = "summary" }: Props) {
  return (
    <WordsFor type={guest.type}>
      <View guest={guest} cluster={cluster} tab={tabFor(guest.type, tab)} />
    </WordsFor>
  );
}

function View({ guest: listedGuest, cluster, tab }: Props & { tab: Tab<"guest"> }) {
  const t = useText();
  const reachable = !isOffline(cluster, listedGuest.node);
  useState(() => reachable && prefetchGuest(listedGuest)); // once, and before the effects
  // During a failover, the guest's new node only knows a locked or stopped guest.
  const isLive = reachable && listedGuest.state !== "starting";
  const status = useGuestStatus(listedGuest, isLive);
  const config = useGuestConfig(listedGuest, reachable);
  // An answer from before the failure of a node says nothing about the present.
  const liveStatus = !isLive || status.isPlaceholderData || status.isError ? undefined : status.data;
  const guest = withLiveState(listedGuest, liveStatus);
  const backedUp = liveStatus?.["kvorum-backup-progress"];
  const nodeNames = (offline: boolean) =>
    cluster.nodes.filter(({ state }) => (state === "offline") === offline).map(({ name }) => name);
  const scope = { nodes: nodeNames(false), offline: nodeNames(true), vmid: guest.vmid };
  const refusal = useRefusal(guest, cluster);
  const emptyText = useEmptyTasksText(guest.node);
  const address = useKnownAddresses(guest, config.data).addresses?.[0];
  const privileges = EDIT_PRIVILEGES[tab] ?? [];
  const readOnly =
    cluster.quorate && reachable && privileges.length > 0 && refusal(...privileges) !== undefined;
  const views: Record<Tab<"guest">, () => ReactNode> = {
    summary: () => (
      <Summary guest={guest} cluster={cluster} status={liveStatus} config={config} scope={scope} />
    ),
    console: () => <ConsoleTab guest={guest} config={config.data} refused={refusal("VM.PowerMgmt")} />,
    output: () => <LogTab guest={guest} />,
    hardware: () => <HardwareTab guest={guest} refusal={refusal} />,
    resources: () => (
      <DevicesTab
        key={tab}
        tab="resources"
        guest={guest}
        refusal={refusal}
        isApplication={Boolean(status.data?.["kvorum-application"])}
      />
    ),
    network: () => <DevicesTab key={tab} tab="network" guest={guest} refusal={refusal} />,
    cloudinit: () => <CloudInitTab guest={guest} refused={refusal("VM.Config.Cloudinit")} />,
    options: () => <OptionsTab guest={guest} refused={refusal("VM.Config.Options")} />,
    timeline: () => <TimelineTab guest={guest} cluster={cluster} refusal={refusal} />,
    replication: () => <ReplicationTab guest={guest} cluster={cluster} refusal={refusal} />,
    firewall: () => <FirewallTab guest={guest} cluster={cluster} refused={refusal("VM.Config.Network")} />,
    tasks: () => <TasksPanel scope={scope} emptyText={emptyText} />,
  };
  return (
    <>
      <header className="kv-head">
        <h1>
          <GuestIcon guest={guest} /> {isNamed(guest) && <span className="kv-vmid">{guest.vmid}</span>}{" "}
          {guest.name}
        </h1>
        <StateText state={shownState(guest)} text={guestState(guest, t, backedUp)} />
        {guest.state !== "starting" && (
          <a href={hrefOf({ view: "node", node: guest.node })}>{t.guest.onNode(guest.node)}</a>
        )}
        {address && <span className="kv-mono">{address}</span>}
        <ActionButtons guest={guest} cluster={cluster} />
      </header>
      {status.error && isLive && <ReadFailure error={status.error} />}
      {isPausedByHa(guest) && (
        <Alert isInline variant="warning" title={t.guest.pausedByHa(guest.node)}>
          {t.guest.pausedByHaText}
        </Alert>
      )}
      {!reachable && guest.state !== "template" && !isRecoveredByHa(guest) && (
        <Recovery guest={guest} cluster={cluster} />
      )}
      <PlaceTabs route={{ view: "guest", vmid: guest.vmid, tab }} type={guest.type} />
      {readOnly && (
        <Alert
          className="kv-readonly"
          isInline
          isPlain
          variant="info"
          title={t.rights.readOnly(privileges[0] ?? "")}
        />
      )}
      {views[tab]()}
    </>
  );
}

/** Returns the text for an empty task list. Users without Sys.Audit on the node see only their own tasks. */
function useEmptyTasksText(node: string): string {
  const t = useText();
  return useRights()(`/nodes/${node}`, "Sys.Audit") ? t.guest.noTasks : t.guest.noOwnTasks;
}

interface SummaryProps {
  cluster: Cluster;
  guest: Guest;
  status: GuestStatus | undefined;
  config: Live<GuestConfig>;
  scope: TaskScope;
}

function Summary({ guest, cluster, status, config, scope }: SummaryProps) {
  const emptyText = useEmptyTasksText(guest.node);
  // The graphs take long to draw, and the tasks take a request to every node.
  const isPainted = useAfterPaint(!config.isLoading);
  const { tasks: history, unreachableNodes } = useHistory(scope, REQUESTED_TASKS, false, isPainted);
  const tasks = history?.slice(0, RECENT_TASKS);
  const t = useText();
  const Devices = isVm(guest) ? VmFacts : ContainerFacts;
  const address = useKnownAddresses(guest, config.data).addresses?.[0];
  return (
    <div className="kv-stack">
      <ProblemsOf object={{ type: "guest", id: String(guest.vmid) }} cluster={cluster} />
      {config.data && Boolean(status?.["kvorum-application"]) && (
        <ApplicationPanel
          guest={guest}
          cluster={cluster}
          config={config.data}
          status={status}
          address={address}
        />
      )}
      <div className="kv-glance">
        {config.data && <Picture guest={guest} config={config.data} />}
        <Status guest={guest} cluster={cluster} status={status} config={config.data} />
        <Protection guest={guest} cluster={cluster} />
      </div>
      {guest.state !== "template" && !isOffline(cluster, guest.node) && (
        <Graphs waits={!isPainted} kind="guest" path={guestPath(guest)} />
      )}
      <Failures vmid={guest.vmid} />
      <div className="kv-columns">
        <Details guest={guest} cluster={cluster} status={status} notes={config.data?.description} />
        <Panel title={t.guest.configuration}>
          {config.data && <Devices config={config.data} />}
          {isOffline(cluster, guest.node) ? (
            <p className="kv-quiet">{guestsNodeText(cluster, guest.node, t)}</p>
          ) : (
            config.error && <p className="kv-quiet">{config.error.message}</p>
          )}
        </Panel>
      </div>
      <Panel title={t.guest.tasks}>
        {tasks && tasks.length > 0 && (
          <div className="kv-scroll">
            <TaskList tasks={tasks} compact />
          </div>
        )}
        {tasks?.length === 0 && (
          <p className="kv-quiet">
            {unreachableNodes.length > 0 ? t.tasks.silent(unreachableNodes.join(", ")) : emptyText}
          </p>
        )}
      </Panel>
    </div>
  );
}

/**
 * Returns the guest with the state that its own node reports, which may be newer than the cluster's list of
 * guests.
 */
function withLiveState(guest: Guest, status: GuestStatus | undefined): Guest {
  if (status === undefined || guest.state === "template") return guest;
  return { ...guest, state: stateOf(status) };
}

/** Returns a guest's addresses in its networks, and asks a running guest for the others if the user may. */
function useKnownAddresses(guest: Guest, config: GuestConfig | undefined) {
  const mayAsk = mayAskAddresses(guest, useRights());
  const isShown = mayAsk && guest.state === "running" && config !== undefined;
  const asks = isShown && tellsAddresses(guest, config);
  const { data, isError } = useAddresses(guest, asks);
  const enabled = networkNamesOf(config ?? {}).length > 0;
  const networks = useNetworks({ enabled }).data;
  const given = enabled ? addressesIn(networks ?? [], guest.vmid) : [];
  const reported = asks && !isError ? data : undefined;
  const addresses = given.length > 0 ? [...new Set([...given, ...(reported ?? [])])] : reported;
  return { isShown, asks, isError, addresses };
}

/** Returns a guest's IP addresses, or the reason why they are unknown. */
function useAddressFact(guest: Guest, config: GuestConfig | undefined): ReactNode {
  const t = useText();
  const { isShown, asks, isError, addresses: data } = useKnownAddresses(guest, config);
  const quiet = (text: string) => <span className="kv-quiet">{text}</span>;
  if (data?.length) return <span className="kv-mono kv-notes">{data.join("\n")}</span>;
  if (!isShown) return undefined;
  if (!asks) return quiet(t.guest.noAgent);
  if (isError) return quiet(t.guest.agentSilent);
  return quiet(data === undefined ? t.loading : t.guest.noAddress);
}

/** What a guest is doing now. The head has its state and its node. */
function Status({
  guest,
  cluster,
  status,
  config,
}: Pick<SummaryProps, "guest" | "cluster" | "status"> & { config: GuestConfig | undefined }) {
  const { t, language } = useLanguage();
  const crash = status?.["kvorum-last-crash"];
  const addresses = useAddressFact(guest, config);
  const { service } = useCheckText();
  const mayChange = useRefusal(guest, cluster)("VM.Config.Options") === undefined;
  const running = guest.state === "running";
  const haState = status?.ha?.managed ? (status.ha.state ?? "-") : guest.resource.hastate;
  const figures = { ...status, ...guest.resource };
  const isKnown = guest.state !== "unknown";
  const cpus = status?.cpus ?? guest.resource.maxcpu; // 0 for a stopped container without a limit
  return (
    <Panel title={t.guest.status}>
      <Facts
        facts={[
          ["QEMU", running && status?.qmpstatus !== "running" ? status?.qmpstatus : undefined],
          [
            t.fact.cpu,
            isKnown && cpus !== 0 ? <CpuUsage share={running ? figures.cpu : 0} cpus={cpus} /> : undefined,
          ],
          [
            t.fact.memory,
            isKnown ? (
              <ByteUsage
                name={t.fact.memory}
                used={running || guest.state === "paused" ? (figures.mem ?? 0) : 0}
                total={figures.maxmem}
                warns={reportsMemory(guest)}
              />
            ) : undefined,
          ],
          [
            t.fact.disk,
            running && !isVm(guest) && status?.disk ? (
              <ByteUsage name={t.fact.disk} used={status.disk} total={status.maxdisk} />
            ) : undefined,
          ],
          [t.fact.uptime, running && figures.uptime !== undefined ? duration(figures.uptime) : undefined],
          [
            t.fact.lastCrash,
            crash &&
              (crash.with_node
                ? t.fact.crashedWithNode(moment(crash.time, language, new Date()))
                : `${moment(crash.time, language, new Date())}: ${t.fact.crashes[crash.cause](crash.number)}`),
          ],
          [t.guest.addresses, addresses],
          [
            service,
            running || guest.resource["kvorum-check"] ? (
              <ServiceCheck
                guest={guest}
                isApplication={Boolean(status?.["kvorum-application"])}
                mayChange={mayChange}
              />
            ) : undefined,
          ],
          [t.fact.ha, haState && stateLabel(haState, t)],
        ]}
      />
      {!isKnown && <p className="kv-quiet">{t.guest.noFigures}</p>}
    </Panel>
  );
}

/** What rarely changes: a guest's notes, tags and pool, and the machine that QEMU gives it. */
function Details({
  guest,
  cluster,
  status,
  notes = "",
}: Pick<SummaryProps, "guest" | "cluster" | "status"> & { notes: string | number | undefined }) {
  const t = useText();
  const may = useRights();
  const editable = (action: "tags" | "pool", value: ReactNode) =>
    cluster.quorate && reachedBy(action, [guest], may).length > 0 ? (
      <Editable action={action} guest={guest} cluster={cluster}>
        {value}
      </Editable>
    ) : (
      value
    );
  const facts: Fact[] = [
    [t.fact.tags, editable("tags", guest.resource.tags ? <Tags guest={guest} /> : undefined)],
    [t.pools.pool, editable("pool", guest.resource.pool)],
    [t.fact.machine, [status?.["running-machine"], status?.["running-qemu"]].filter(Boolean).join(", QEMU ")],
  ];
  const hasFacts = facts.some(([, value]) => Boolean(value));
  if (notes === "" && !hasFacts) return null;
  return (
    <div className="kv-stack">
      {notes !== "" && (
        <Panel title={t.guest.notes}>
          <p className="kv-notes">{notes}</p>
        </Panel>
      )}
      {hasFacts && (
        <Panel title={t.guest.details}>
          <Facts facts={facts} />
        </Panel>
      )}
    </div>
  );
}

interface EditableProps extends Pick<SummaryProps, "guest" | "cluster"> {
  action: "tags" | "pool";
  children: ReactNode;
}

/** A guest's tags or pool, with a button that changes them. */
function Editable({ action, guest, cluster, children }: EditableProps) {
  const t = useText();
  const [open, setOpen] = useState(false);
  return (
    <span className="kv-inline">
      {children}
      <Button variant="link" isInline onClick={() => setOpen(true)}>
        {t.bulk.choose[action]}
      </Button>
      {open && (
        <BulkDialog action={action} selected={[guest]} cluster={cluster} onClose={() => setOpen(false)} />
      )}
    </span>
  );
}
