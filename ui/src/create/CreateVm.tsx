/** "Create VM": first the launch from a cloud image, and on request the wizard with every setting. */

import { useState } from "react";
import type { Cluster } from "../tree/model";
import CreateWizard from "./CreateWizard";
import { LaunchDialog } from "./LaunchDialog";

interface Props {
  cluster: Cluster;
  node: string;
  /** The ISO image or disk image that the VM is made from. */
  source?: string;
  onClose: () => void;
}

export function CreateVm(props: Props) {
  const [isWizard, setWizard] = useState(props.source !== undefined);
  return isWizard ? (
    <CreateWizard {...props} />
  ) : (
    <LaunchDialog {...props} onWizard={() => setWizard(true)} />
  );
}
