/** Lets the user choose the node that a tab of the datacenter shows. The page's own node comes first. */

import { useState, type ReactNode } from "react";
import { Alert } from "@patternfly/react-core";
import { useText } from "../i18n/text";
import { plain, SelectField } from "../shell/fields";
import { isLost, type Node } from "../tree/model";
import { absenceText } from "./absence";

export function ForNode({
  nodes,
  children,
}: {
  nodes: readonly Node[];
  children: (node: string) => ReactNode;
}) {
  const t = useText();
  const [chosen, choose] = useState<string>();
  const node = nodes.find(({ name }) => name === chosen) ?? nodes.find(({ local }) => local) ?? nodes[0];
  if (node === undefined) return <p className="kv-quiet">{t.lists.noNode}</p>;
  const options = plain(nodes.map(({ name }) => name));
  return (
    <div className="kv-stack">
      {nodes.length > 1 && (
        <div className="kv-picker">
          <SelectField id="node" label={t.node} value={node.name} options={options} onChange={choose} />
        </div>
      )}
      {node.state === "offline" ? (
        <Alert
          isInline
          variant={isLost(node) ? "warning" : "info"}
          title={absenceText({ nodes: [node] }, node.name, t)}
        />
      ) : (
        children(node.name)
      )}
    </div>
  );
}
