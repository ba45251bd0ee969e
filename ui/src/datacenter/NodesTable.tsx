/** The nodes, with their state, load and votes. */

import { nodePath } from "../api/paths";
import { DayGraph } from "../graphs/DayGraph";
import { useText } from "../i18n/text";
import { duration } from "../i18n/units";
import { useBeginNodeAction, useNodeChoices } from "../node/NodeActions";
import { RowMenu } from "../shell/Menu";
import { hrefOf } from "../shell/route";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { ByteUsage, CpuUsage } from "../shell/parts";
import { NodeIcon, StateText } from "../tree/icons";
import type { Cluster, Node } from "../tree/model";
import type { Voter } from "./quorum";

interface Props {
  cluster: Cluster;
  voters: Voter[];
  hasActions: boolean;
}

export function NodesTable({ cluster, voters, hasActions }: Props) {
  const t = useText();
  const votes = new Map(voters.map((voter) => [voter.name, voter.votes]));
  return (
    <SortedTable
      rows={cluster.nodes}
      hasActions={hasActions}
      columns={[
        [t.column.name, ({ name }) => name],
        [wide(t.column.state), ({ state }) => t.state[state]],
        [wide(t.column.address), ({ address }) => address],
        [t.column.cpu, ({ resource }) => resource?.cpu],
        [wide(t.graphs.cpuDay)],
        [t.column.memory, ({ resource }) => resource?.mem],
        [wide(t.column.uptime), ({ resource }) => resource?.uptime],
        [{ name: t.column.votes, className: "kv-number kv-wide" }, ({ name }) => votes.get(name)],
      ]}
    >
      {(shown) =>
        shown.map((node) => (
          <tr key={node.name}>
            <th scope="row">
              <a href={hrefOf({ view: "node", node: node.name })}>
                <NodeIcon node={node} /> {node.name}
              </a>
            </th>
            <td className="kv-wide">
              <StateText state={node.state} text={t.state[node.state]} />
            </td>
            <td className="kv-wide kv-mono">{node.address}</td>
            <NodeLoad node={node} />
            <td className="kv-number kv-wide">{votes.get(node.name)}</td>
            {hasActions && <Actions node={node} cluster={cluster} />}
          </tr>
        ))
      }
    </SortedTable>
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

function NodeLoad({ node }: { node: Node }) {
  const t = useText();
  const resource = node.state === "online" ? node.resource : undefined;
  return (
    <>
      <td>
        <CpuUsage share={resource?.cpu} cpus={resource?.maxcpu} />
      </td>
      <td className="kv-wide">{resource && <DayGraph path={nodePath(node.name)} column="cpu" />}</td>
      <td>
        <ByteUsage name={t.fact.memory} used={resource?.mem} total={resource?.maxmem} />
      </td>
      <td className="kv-wide">{resource?.uptime === undefined ? "" : duration(resource.uptime)}</td>
    </>
  );
}
