/** Warns about the mount points of a container that backups, snapshots or replicas leave out. */

import { Alert } from "@patternfly/react-core";
import { useGuestConfig } from "../api/live";
import { useText } from "../i18n/text";
import { isVm, type Guest } from "../tree/model";
import { mountGaps, type MountGap } from "./mounts";

export const useMountGaps = (guest: Guest, enabled = true): MountGap[] =>
  mountGaps(useGuestConfig(guest, enabled && !isVm(guest)).data);

export function MountGaps({ gaps }: { gaps: readonly MountGap[] }) {
  const t = useText();
  return gaps.map(({ kind, name }) => (
    <Alert
      key={name}
      className="kv-mount-gap"
      component="p"
      isInline
      variant="warning"
      title={t.containers.gaps[kind](name)}
    />
  ));
}
