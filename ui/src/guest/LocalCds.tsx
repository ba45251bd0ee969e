/** Warns about each CD that ties a guest to its node, and offers to eject it. */

import { Alert } from "@patternfly/react-core";
import { setOptions } from "../api/guest";
import { useGuestConfig } from "../api/live";
import { useRights } from "../api/rights";
import type { MigrationCheck } from "../api/types";
import { useText } from "../i18n/text";
import { useAttempt } from "../shell/form";
import { Act } from "../shell/parts";
import type { Guest } from "../tree/model";
import { localCds, withoutCds } from "./migration";

export function LocalCds({ guest, check }: { guest: Guest; check: MigrationCheck | null | undefined }) {
  const t = useText();
  const config = useGuestConfig(guest).data;
  const { failure, attempt } = useAttempt();
  const allowed = useRights()(`/vms/${guest.vmid}`, "VM.Config.CDROM");
  const eject = (key: string) => setOptions(guest, withoutCds(config ?? {}, [key]));
  return localCds(check, config).map(([key, volume]) => (
    <Alert
      key={key}
      isInline
      variant="warning"
      title={t.migrate.localCd(volume, guest.node)}
      actionLinks={
        <Act
          name={t.migrate.eject}
          refused={allowed ? undefined : t.rights.lacks("VM.Config.CDROM")}
          onClick={() => void attempt(() => eject(key))}
        />
      }
    >
      {failure?.message}
    </Alert>
  ));
}
