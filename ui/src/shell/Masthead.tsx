/** The bar at the top: the name of the cluster, the search, and the user's menu. */

import { useState } from "react";
import { Button, Tooltip } from "@patternfly/react-core";
import PlusIcon from "@patternfly/react-icons/dist/esm/icons/plus-icon";
import BarsIcon from "@patternfly/react-icons/dist/esm/icons/bars-icon";
import { isGrantedWithin, useGranted } from "../api/rights";
import { useText } from "../i18n/text";
import { ProblemCount } from "../problems/ProblemsPanel";
import type { Cluster } from "../tree/model";
import { laterDialog } from "./later";
import { Logo } from "./Logo";
import { hrefOf, useRoute } from "./route";
import { Search } from "./Search";
import { UserMenu } from "./UserMenu";

const CreateWizard = laterDialog(async () => (await import("../create/CreateWizard")).default);

interface Props {
  user: string;
  cluster: Cluster;
  treeOpen: boolean;
  onToggleTree: () => void;
}

export function Masthead({ user, cluster, treeOpen, onToggleTree }: Props) {
  const t = useText();
  return (
    <header className="kv-masthead">
      <Button
        className="kv-treebutton"
        variant="plain"
        aria-label={t.shell.openTree}
        aria-expanded={treeOpen}
        aria-controls="tree"
        icon={<BarsIcon />}
        onClick={onToggleTree}
      />
      <a className="kv-brand" href={hrefOf({ view: "datacenter" })}>
        <Logo />
        <span className="kv-product">{t.product}</span>
        <span className="kv-cluster">{cluster.name ?? cluster.nodes[0]?.name}</span>
      </a>
      <Search guests={cluster.guests} />
      <ProblemCount cluster={cluster} />
      <CreateButton cluster={cluster} />
      <UserMenu user={user} />
    </header>
  );
}

/**
 * The button that opens the VM wizard.
 * It preselects the node being viewed, or else the node that serves the page.
 */
function CreateButton({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const route = useRoute();
  const [open, setOpen] = useState(false);
  const localNode = cluster.nodes.find(({ local }) => local) ?? cluster.nodes[0];
  const node = "node" in route ? route.node : localNode?.name;
  const granted = useGranted().data;
  const allowed =
    isGrantedWithin(granted, "/vms", "VM.Allocate") || isGrantedWithin(granted, "/pool", "VM.Allocate");
  const button = (
    <Button
      className="kv-create"
      size="sm"
      variant="secondary"
      aria-label={t.wizard.open}
      icon={<PlusIcon />}
      isAriaDisabled={!allowed}
      onClick={() => setOpen(true)}
    >
      <span className="kv-create-word">{t.wizard.open}</span>
    </Button>
  );
  return (
    <>
      {allowed ? button : <Tooltip content={t.rights.lacks("VM.Allocate")}>{button}</Tooltip>}
      {open && node !== undefined && (
        <CreateWizard cluster={cluster} node={node} onClose={() => setOpen(false)} />
      )}
    </>
  );
}
