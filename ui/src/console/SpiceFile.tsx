/**
 * A button that downloads the connection file for virt-viewer. The file names this page's host as the SPICE
 * proxy, because the user's computer is known to reach that host.
 */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import type { VmPath } from "../api/paths";
import { readFile } from "../api/client";
import { useText } from "../i18n/text";
import { saveFile } from "../shell/saveFile";

export function SpiceFile({ path, vmid }: { path: VmPath; vmid: number }) {
  const t = useText();
  const [loading, setLoading] = useState(false);
  const [failure, setFailure] = useState("");
  const download = async () => {
    setLoading(true);
    setFailure("");
    try {
      saveFile(
        await readFile("spiceconfig", `${path}/spiceproxy`, { proxy: location.hostname }),
        `vm-${vmid}.vv`,
      );
    } catch (error) {
      setFailure((error as Error).message);
    } finally {
      setLoading(false);
    }
  };
  return (
    <>
      {failure !== "" && <span role="alert">{failure}</span>}
      <Button
        size="sm"
        variant="secondary"
        isDisabled={loading}
        title={t.console.spiceHint}
        onClick={() => void download()}
      >
        SPICE
      </Button>
    </>
  );
}
