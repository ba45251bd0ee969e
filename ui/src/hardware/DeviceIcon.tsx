/** The icon of a kind of device. */

import DiscIcon from "@patternfly/react-icons/dist/esm/icons/compact-disc-icon";
import CloudIcon from "@patternfly/react-icons/dist/esm/icons/cloud-icon";
import CogIcon from "@patternfly/react-icons/dist/esm/icons/cog-icon";
import DesktopIcon from "@patternfly/react-icons/dist/esm/icons/desktop-icon";
import DiskIcon from "@patternfly/react-icons/dist/esm/icons/hdd-icon";
import MemoryIcon from "@patternfly/react-icons/dist/esm/icons/memory-icon";
import ChipIcon from "@patternfly/react-icons/dist/esm/icons/microchip-icon";
import NetworkIcon from "@patternfly/react-icons/dist/esm/icons/network-wired-icon";
import TerminalIcon from "@patternfly/react-icons/dist/esm/icons/terminal-icon";
import type { DeviceKind } from "./model";

const ICONS: Partial<Record<DeviceKind, typeof CogIcon>> = {
  memory: MemoryIcon,
  cpu: ChipIcon,
  vga: DesktopIcon,
  cd: DiscIcon,
  cloudinit: CloudIcon,
  disk: DiskIcon,
  unused: DiskIcon,
  nic: NetworkIcon,
  serial: TerminalIcon,
};

export function DeviceIcon({ kind }: { kind: DeviceKind }) {
  const Icon = ICONS[kind] ?? CogIcon;
  return <Icon className="kv-device" />;
}
