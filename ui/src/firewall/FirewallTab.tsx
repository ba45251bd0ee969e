/** The firewall's tabs of the datacenter, of a node and of a guest. */

import {
  CLUSTER,
  guestPlace,
  hostPlace,
  optionsQuery,
  useGuestStatus,
  useHits,
  useNodeStatuses,
  useOptions,
  type Options,
} from "../api/firewall";
import { useQueries } from "../api/query";
import { useRights } from "../api/rights";
import { useFirewallText } from "../i18n/firewall";
import { useChangeRefusal } from "../shell/ListPanel";
import { isOffline, labelOf, type Cluster, type Guest } from "../tree/model";
import { WithChanges } from "./changes";
import { GuestSwitch } from "./GuestSwitch";
import { LogPanel } from "./Log";
import { judgeGuest, judgeNodes, type NodeReport } from "./model";
import { AliasesAndSets, Groups } from "./Names";
import { QuestionPanel, useQuestion } from "./Question";
import { RulesPanel } from "./Rules";
import { ClusterSwitch, FileSwitch, StatusPanel } from "./Status";
import { TrialNotice } from "./Trial";
import "./firewall.css";

const switchOf = (options: Options) =>
  options["kvorum-unconfirmed"] ? "unconfirmed" : options.enable ? "on" : "off";

/** Returns a report for each of the nodes, or undefined until all have answered or failed. */
function useReports(nodes: readonly string[], cluster: Cluster): NodeReport[] | undefined {
  const online = nodes.filter((node) => !isOffline(cluster, node));
  const statuses = useNodeStatuses(online);
  const options = useQueries({ queries: online.map((node) => optionsQuery(hostPlace(node))) });
  if ([...statuses, ...options].some(({ isFetched }) => !isFetched)) return undefined;
  return nodes.map((node) => {
    const index = online.indexOf(node);
    const { data, error } = statuses[index] ?? {};
    const own = options[index]?.data;
    if (data && own && !error)
      return { node, state: data.state, isEnabled: Boolean(own.enable), status: data };
    return { node, state: index < 0 ? "offline" : "silent", isEnabled: false };
  });
}

/** Returns the nodes whose kernels count packets. */
const counting = (reports: NodeReport[] | undefined) =>
  (reports ?? []).filter(({ state }) => state === "running").map(({ node }) => hostPlace(node));

export function ClusterFirewall({ cluster }: { cluster: Cluster }) {
  const f = useFirewallText();
  const refused = useChangeRefusal(cluster)("/", "Sys.Modify");
  const { data: options, error } = useOptions(CLUSTER);
  const nodes = cluster.nodes.map(({ name }) => name);
  const reports = useReports(nodes, cluster);
  const hits = useHits(counting(reports));
  const question = useQuestion();
  const targets = [
    ...nodes.map((node) => ({ target: hostPlace(node), label: node })),
    ...cluster.guests.map((guest) => ({ target: guestPlace(guest), label: labelOf(guest) })),
  ];
  const judgement = options && reports && judgeNodes(reports, switchOf(options), f);
  // The policy that decides about a guest is the guest's own.
  const decides = question.verdict?.card === undefined ? question.decides : undefined;
  return (
    <WithChanges>
      <TrialNotice />
      <StatusPanel place={CLUSTER} {...{ options, judgement, error, refused }}>
        {options && <ClusterSwitch state={switchOf(options)} refused={refused} />}
      </StatusPanel>
      <RulesPanel
        place={CLUSTER}
        title={f.rules.cluster}
        text={<NodesText reports={reports} />}
        policies={options}
        {...{ refused, hits, decides }}
      />
      <QuestionPanel state={question} targets={targets} />
      <Groups refused={refused} />
      <AliasesAndSets place={CLUSTER} refused={refused} />
    </WithChanges>
  );
}

/** Says what the datacenter's rules cover, and what passes without a rule. */
function NodesText({ reports = [] }: { reports: NodeReport[] | undefined }) {
  const networks = new Set(reports.flatMap(({ status }) => status?.["local-network"] ?? []));
  return useFirewallText().rules.clusterText([...networks].join(", ") || "local_network");
}

export function NodeFirewall({ node, cluster }: { node: string; cluster: Cluster }) {
  const f = useFirewallText();
  const may = useRights();
  const refusal = useChangeRefusal(cluster);
  const [refused, clusterRefused] = [refusal(`/nodes/${node}`, "Sys.Modify"), refusal("/", "Sys.Modify")];
  const place = hostPlace(node);
  const seesCluster = may("/", "Sys.Audit");
  const { data: options, error } = useOptions(place);
  const shared = useOptions(CLUSTER, seesCluster).data;
  const reports = useReports([node], cluster);
  const hits = useHits(counting(reports));
  const question = useQuestion();
  const { decides } = question;
  const isReachable = !isOffline(cluster, node);
  const clusterSwitch = shared ? switchOf(shared) : reports?.[0]?.state === "off" ? "off" : "on";
  return (
    <WithChanges>
      <TrialNotice />
      <StatusPanel
        place={place}
        judgement={reports && judgeNodes(reports, clusterSwitch, f)}
        {...{ options, error, refused }}
      >
        {shared && <ClusterSwitch state={clusterSwitch} refused={clusterRefused} />}
        {options && <FileSwitch place={place} name={node} state={switchOf(options)} refused={refused} />}
      </StatusPanel>
      <RulesPanel
        place={place}
        title={f.rules.host}
        text={f.rules.hostText}
        {...{ refused, hits, decides }}
      />
      {seesCluster && (
        <RulesPanel
          place={CLUSTER}
          title={f.rules.cluster}
          text={<NodesText reports={reports} />}
          policies={shared}
          refused={clusterRefused}
          {...{ hits, decides }}
        />
      )}
      {isReachable && <QuestionPanel state={question} targets={[{ target: place, label: node }]} />}
      {isReachable && may(`/nodes/${node}`, "Sys.Syslog") && <LogPanel {...{ place, options, refused }} />}
    </WithChanges>
  );
}

interface GuestProps {
  guest: Guest;
  cluster: Cluster;
  refused: string | undefined;
}

export function GuestFirewall({ guest, cluster, refused }: GuestProps) {
  const f = useFirewallText();
  const mayReadLog = useRights()(`/vms/${guest.vmid}`, "VM.Console");
  const clusterRefused = useChangeRefusal(cluster)("/", "Sys.Modify");
  const place = guestPlace(guest);
  const isReachable = !isOffline(cluster, guest.node);
  const { data: options, error } = useOptions(place);
  const answer = useGuestStatus(place, isReachable);
  const status = isReachable && !answer.isError ? answer.data : undefined;
  const hits = useHits(status?.state === "running" ? [place] : []);
  const question = useQuestion();
  const cards = status?.cards.map(({ key }) => key) ?? [];
  const judgement = isReachable
    ? status && judgeGuest(status, guest.node, f)
    : { result: "unknown" as const, sentences: [f.status.nodes.offline(guest.node)] };
  return (
    <WithChanges>
      <StatusPanel
        error={error ?? (isReachable ? answer.error : null)}
        {...{ place, options, judgement, refused }}
      >
        {options && (!isReachable || !answer.isPending) && (
          <GuestSwitch {...{ guest, status, options, refused, clusterRefused }} />
        )}
      </StatusPanel>
      <RulesPanel
        title={f.rules.guest}
        text={f.rules.guestText}
        policies={options}
        decides={question.decides}
        {...{ place, refused, cards, hits }}
      />
      {cards.length > 0 && (
        <QuestionPanel state={question} targets={[{ target: place, label: labelOf(guest) }]} cards={cards} />
      )}
      {isReachable && mayReadLog && <LogPanel {...{ place, options, refused }} />}
      <AliasesAndSets place={place} refused={refused} />
    </WithChanges>
  );
}
