/** The bar at the top: the name of the cluster, the search, and the user's menu. */

import { useState } from "react";
import { Button, Tooltip } from "@patternfly/react-core";
import PlusIcon from "@patternfly/react-icons/dist/esm/icons/plus-icon";
import BarsIcon from "@patternfly/react-icons/dist/esm/icons/bars-icon";
import { isGrantedWithin, useGranted } from "../api/rights";
import { Wizard } from "../create/Wizard";
import { useText } from "../i18n/text";
import { ProblemCount } from "../problems/ProblemsPanel";
import { Search } from "../search/Search";
import type { Cluster } from "../tree/model";
import { Logo } from "./Logo";
import { hrefOf, useRoute } from "./route";
import { UserMenu } from "./UserMenu";

interface Props {
  user: string;
  cluster: Cluster;
  treeOpen: boolean;
  onToggleTree: () => void;
}

export function Masthead({ user, cluster, treeOpen, onToggleTree }: Props) {
  const t = useText();
  const route = useRoute();
  const [creating, setCreating] = useState(false);
  // The wizard preselects the node being viewed, or else the node that serves the page.
  const localNode = cluster.nodes.find(({ local }) => local) ?? cluster.nodes[0];
  const node = "node" in route ? route.node : localNode?.name;
  const granted = useGranted().data;
  const mayCreate = ["/vms", "/pool"].some((path) => isGrantedWithin(granted, path, "VM.Allocate"));
  const onCreate = mayCreate ? () => setCreating(true) : undefined;
  return (
    <header className="kv-masthead">
      <Button
        className="kv-treebutton"
        variant="plain"
        aria-label={t.shell.openTree}
        aria-expanded={treeOpen}
        aria-controls="side"
        icon={<BarsIcon />}
        onClick={onToggleTree}
      />
      <a className="kv-brand" href={hrefOf({ view: "datacenter" })}>
        <Logo />
        <span className="kv-product">{t.product}</span>
        <span className="kv-cluster">{cluster.name ?? cluster.nodes[0]?.name}</span>
      </a>
      <Search cluster={cluster} onCreate={onCreate} />
      <ProblemCount cluster={cluster} />
      <CreateButton onCreate={onCreate} />
      {creating && node !== undefined && (
        <Wizard cluster={cluster} node={node} onClose={() => setCreating(false)} />
      )}
      <UserMenu user={user} />
    </header>
  );
}

function CreateButton({ onCreate }: { onCreate: (() => void) | undefined }) {
  const t = useText();
  const button = (
    <Button
      className="kv-create"
      size="sm"
      variant="secondary"
      aria-label={t.wizard.open}
      icon={<PlusIcon />}
      isAriaDisabled={onCreate === undefined}
      onClick={onCreate}
    >
      <span className="kv-create-word">{t.wizard.open}</span>
    </Button>
  );
  return onCreate ? button : <Tooltip content={t.rights.lacks("VM.Allocate")}>{button}</Tooltip>;
}
