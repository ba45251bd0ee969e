/** Says what a guest lacks for a start on another node, before the user adds it to HA. */

import { Alert } from "@patternfly/react-core";
import { useMigrationCheck } from "../api/live";
import { useGuestJobs } from "../api/replication";
import { LocalCds } from "../guest/LocalCds";
import { localDisks } from "../guest/migration";
import { MountGaps, useMountGaps } from "../guest/MountGaps";
import { bindMounts } from "../guest/mounts";
import { useText } from "../i18n/text";
import { Act } from "../shell/parts";
import { goTo } from "../shell/route";
import type { Guest } from "../tree/model";

/** `onLeave` is called when a button leads to another view. */
export function Needs({ guest, onLeave }: { guest: Guest; onLeave: () => void }) {
  const t = useText();
  const check = useMigrationCheck(guest).data;
  const jobs = useGuestJobs(guest);
  const gaps = bindMounts(useMountGaps(guest));
  const disks = localDisks(check, { inUse: true });
  const replicate = () => {
    onLeave();
    goTo({ view: "guest", vmid: guest.vmid, tab: "replication" });
  };
  return (
    <>
      <LocalCds guest={guest} check={check} />
      <MountGaps gaps={gaps} />
      {disks.length > 0 && jobs?.length === 0 && (
        <Alert
          isInline
          variant="warning"
          title={t.ha.needsReplica(guest.node, disks.join(", "))}
          actionLinks={<Act name={t.ha.toReplication} onClick={replicate} />}
        />
      )}
    </>
  );
}
