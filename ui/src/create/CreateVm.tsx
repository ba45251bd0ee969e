/** "Create VM": first the short dialog, and on request the wizard with every setting. */

import { useState } from "react";
import type { Cluster } from "../tree/model";
import CreateWizard from "./CreateWizard";
import { isIso } from "./iso";
import { LaunchDialog } from "./LaunchDialog";

interface Props {
  cluster: Cluster;
  node: string;
  /** The ISO image or disk image that the VM is made from. */
  source?: string;
  onClose: () => void;
}

export function CreateVm(props: Props) {
  const [wizard, setWizard] = useState<(Pick<Props, "node" | "source"> & { name?: string }) | undefined>(
    props.source === undefined || isIso(props.source) ? undefined : props,
  );
  return wizard ? (
    <CreateWizard {...props} node={wizard.node} source={wizard.source} name={wizard.name} />
  ) : (
    <LaunchDialog {...props} onWizard={(node, source, name) => setWizard({ node, source, name })} />
  );
}
