/** The nodes with their load: all of them with their votes and actions, or the busiest for the overview. */

import { nodePath } from "../api/paths";
import { DayGraph } from "../graphs/DayGraph";
import { useText } from "../i18n/text";
import { duration } from "../i18n/units";
import { useBeginNodeAction, useNodeChoices } from "../node/NodeActions";
import { RowMenu } from "../shell/Menu";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { roomy, Table, wide } from "../shell/Table";
import { ByteUsage, CpuUsage, Panel } from "../shell/parts";
import { NodeIcon, NodeStateText } from "../tree/icons";
import { shownNodeState, type Cluster, type Node } from "../tree/model";
import { useCurrentQuorum } from "./QuorumCard";

const MAX_BUSIEST = 6;

export function NodesPanel({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const { clustered, voters } = useCurrentQuorum();
  const votes = new Map(voters.map((voter) => [voter.name, voter.votes]));
  const votesHeader = { name: t.column.votes, className: "kv-number kv-wide" };
  return (
    <Panel title={t.nodes}>
      <SortedTable
        rows={cluster.nodes}
        columns={[
          [t.column.name, ({ name }) => name],
          [wide(t.column.state), (node) => t.state[shownNodeState(node)]],
          [wide(t.column.address), ({ address }) => address],
          [t.column.cpu, ({ resource }) => resource?.cpu],
          [wide(t.graphs.cpuDay)],
          [t.column.memory, ({ resource }) => resource?.mem],
          [wide(t.column.uptime), ({ resource }) => resource?.uptime],
          ...(clustered ? [[votesHeader, ({ name }: Node) => votes.get(name)] as const] : []),
        ]}
      >
        {(shown) =>
          shown.map((node) => (
            <tr key={node.name}>
              <NodeName node={node} />
              <td className="kv-wide">
                <NodeStateText node={node} />
              </td>
              <td className="kv-wide kv-mono">{node.address}</td>
              <NodeLoad node={node} graphLook="kv-wide" />
              <td className="kv-wide">
                {node.state === "online" &&
                  node.resource?.uptime !== undefined &&
                  duration(node.resource.uptime)}
              </td>
              {clustered && <td className="kv-number kv-wide">{votes.get(node.name)}</td>}
              <Actions node={node} cluster={cluster} />
            </tr>
          ))
        }
      </SortedTable>
    </Panel>
  );
}

/** Memory changes slowly, so the rows don't jump as they would with the processors' load. */
const urgencyOf = ({ state, resource }: Node): number =>
  shownNodeState({ state, resource }) === "online"
    ? Math.round((100 * (resource?.mem ?? 0)) / (resource?.maxmem || Infinity))
    : 101;

/** Lists the nodes that most need a look, by name: those that are offline or in maintenance, and those with the fullest memory. */
export function BusiestNodes({ cluster: { nodes } }: { cluster: Cluster }) {
  const t = useText();
  const busiest = nodes.toSorted((a, b) => urgencyOf(b) - urgencyOf(a)).slice(0, MAX_BUSIEST);
  const more = nodes.length > MAX_BUSIEST && (
    <a href={hrefOf({ view: "datacenter", tab: "nodes" })}>{t.ha.outlook.more(nodes.length - MAX_BUSIEST)}</a>
  );
  return (
    <Panel title={t.nodes} aside={more}>
      <Table
        hasActions={false}
        columns={[t.column.name, t.column.cpu, roomy(t.graphs.lastDay), t.column.memory]}
      >
        {nodes
          .filter((node) => busiest.includes(node))
          .map((node) => (
            <tr key={node.name}>
              <NodeName node={node} />
              {shownNodeState(node) === "online" ? (
                <NodeLoad node={node} graphLook="kv-roomy" />
              ) : (
                <td colSpan={3}>
                  <NodeStateText node={node} />
                </td>
              )}
            </tr>
          ))}
      </Table>
    </Panel>
  );
}

function NodeName({ node }: { node: Node }) {
  return (
    <th scope="row">
      <a href={hrefOf({ view: "node", node: node.name })}>
        <NodeIcon node={node} /> {node.name}
      </a>
    </th>
  );
}

function Actions({ node, cluster }: { node: Node; cluster: Cluster }) {
  const t = useText();
  const begin = useBeginNodeAction();
  const actions = useNodeChoices(node, cluster).map(({ action, refused }) => ({
    name: t.power.names[action],
    refused,
    run: () => begin(node.name, action),
  }));
  return <RowMenu name={node.name} actions={actions} />;
}

function NodeLoad({ node, graphLook }: { node: Node; graphLook: string }) {
  const t = useText();
  const resource = node.state === "online" ? node.resource : undefined;
  return (
    <>
      <td>
        <CpuUsage share={resource?.cpu} cpus={resource?.maxcpu} />
      </td>
      <td className={graphLook}>{resource && <DayGraph path={nodePath(node.name)} column="cpu" />}</td>
      <td>
        <ByteUsage name={t.fact.memory} used={resource?.mem} total={resource?.maxmem} />
      </td>
    </>
  );
}
