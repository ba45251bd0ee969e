/** The table of a guest's devices, each with its pending changes and its actions. */

import { useState, type ReactNode } from "react";
import { Alert, Button } from "@patternfly/react-core";
import { setOptions, type PendingRow } from "../api/guest";
import { Failure } from "../errors/Failure";
import { useText } from "../i18n/text";
import { Settings } from "../options/Settings";
import type { Guest } from "../tree/model";
import { DeviceIcon } from "./DeviceIcon";
import { hasPendingChanges, nextSettingsOf, type Device, type DeviceKind, type Values } from "./model";

export const REMOVABLE_KINDS: ReadonlySet<DeviceKind> = new Set([
  "cd",
  "cloudinit",
  "disk",
  "nic",
  "serial",
  "unused",
  "other",
]);

interface Props {
  guest: Guest;
  rows: readonly PendingRow[];
  devices: readonly Device[];
  nameOf: (device: Device) => string;
  describe: (device: Device, settings: Values) => string;
  /** Returns why the user may not change a device. */
  refusedFor: (device: Device) => string | undefined;
  /** Returns a device's buttons. A template has none. */
  actions: (device: Device, label: string, refused: string | undefined) => ReactNode;
}

export function DeviceTable(props: Props) {
  const t = useText();
  const { guest, rows, devices } = props;
  const [failure, setFailure] = useState<Error>();
  const revert = ({ pendingKeys }: Device) => {
    setFailure(undefined);
    setOptions(guest, { revert: pendingKeys.join(), digest: nextSettingsOf(rows).digest }).catch(
      (error: unknown) => setFailure(error as Error),
    );
  };
  return (
    <>
      <Failure text={failure} />
      {devices.some(hasPendingChanges) && (
        <Alert isInline isPlain variant="info" title={t.hardware.waiting} />
      )}
      <Settings>
        {devices.map((device) => (
          <Row key={device.key} {...props} device={device} onRevert={() => revert(device)} />
        ))}
      </Settings>
    </>
  );
}

function Row({
  guest,
  device,
  nameOf,
  describe,
  refusedFor,
  actions,
  onRevert,
}: Props & { device: Device; onRevert: () => void }) {
  const t = useText();
  const { kind, key, current, next } = device;
  const [name, refused] = [nameOf(device), refusedFor(device)];
  const shownKey = !(current && key in current) && !(next && key in next) ? "" : key;
  const before = current && describe(device, current);
  const after = next && describe(device, next);
  return (
    <tr data-waits={hasPendingChanges(device)}>
      <th scope="row">
        <DeviceIcon kind={kind} />
        {name} {REMOVABLE_KINDS.has(kind) && <span className="kv-vmid">{shownKey}</span>}
      </th>
      <td>
        {before !== undefined && <span className={after === before ? undefined : "kv-before"}>{before}</span>}
        {after !== before && <span className="kv-after">{after ?? t.hardware.goes}</span>}
      </td>
      <td className="kv-acts">
        <span>
          {hasPendingChanges(device) && (
            <Button variant="link" isInline isDisabled={refused !== undefined} onClick={onRevert}>
              {t.hardware.revert}
            </Button>
          )}
          {guest.state !== "template" && actions(device, `${name} ${shownKey}`.trim(), refused)}
        </span>
      </td>
    </tr>
  );
}
