"""Provides what a guest's QEMU needs from the host: a uid, network connections, and a systemd scope.

There are two implementations:

- ``SystemHostResources`` is for installed nodes. Each guest has its own uid, a systemd scope ``VMID.scope``
  in ``qemu.slice``, and tap devices that are attached to bridges.
- ``PlainHostResources`` is for ``kvorum serve`` and tests. QEMU runs as the same user as the daemon, without
  systemd, and uses its built-in NAT instead of bridges.
"""

from __future__ import annotations

import contextlib
import grp
import os
import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.core.cgroup import CGROUPS, Cgroup
from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.own_interfaces import is_vnet
from kvorum.core.paths import Paths
from kvorum.core.systemd import Systemd
from kvorum.guests.model.config import GuestConfig, Nic
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.qemu.kvm_host import device_groups
from kvorum.guests.qemu.process import Identity, control_groups, find_by_uid_range
from kvorum.host_network.links import tap
from kvorum.host_network.links.vlan import Bridge, check_unbridged
from kvorum.storage.names import owner

if TYPE_CHECKING:
    from dbus_fast import Variant

HOST_UNIT = "pve-guests.service"
"""The systemd unit that shuts down the guests when the host shuts down.

Each guest's scope has ``Before=`` on this unit. systemd stops units in reverse order, so it stops the scopes
only after this unit has shut down the guests.
"""
UID_BASE = 0x7000_0000
"""The start of the uid range for guests. systemd lists this range as unused (systemd.io/UIDS-GIDS)."""
UID_COUNT = 0x7FFE_0000 - UID_BASE
PROGRAM = "qemu-system"
"""The prefix that the names of all QEMU processes have in common."""
LIMITS = ("cpulimit", "cpuunits")
"""Settings that the guest's systemd scope enforces."""
DEFAULT_WEIGHT = 100
"""The default ``CPUWeight`` of systemd."""
BACKGROUND_WEIGHT = 10
"""The ``CPUWeight`` and ``IOWeight`` of background processes that must not slow down guests."""


def guest_uid(vmid: int) -> int:
    """Returns the uid (and gid) of a guest's QEMU.

    A guest has the same uid on all nodes, because its disks may be on shared storage. Two guests have the
    same uid only if their VM ids differ by a multiple of 268,304,384.
    """
    return UID_BASE + vmid % UID_COUNT


def scope_of(vmid: int) -> Cgroup:
    """Returns the cgroup of a VM's QEMU and its helpers on an installed node."""
    return Cgroup(CGROUPS / "qemu.slice" / f"{vmid}.scope")


def _vmid_of(uid: int, cgroups: str) -> int:
    """Returns the VM id of a QEMU process. ``cgroups`` is the text of its /proc/PID/cgroup.

    The id is taken from the name of the process's systemd scope. If the process has no scope yet, the id is
    computed from its uid. The uid is only the fallback, because a guest with a very large id can have the
    same uid as another guest.
    """
    scope_ids = (int(vmid) for vmid in re.findall(r"/(\d+)\.scope\b", cgroups))
    return next((vmid for vmid in scope_ids if guest_uid(vmid) == uid), uid - UID_BASE)


class HostResources(ABC):
    """The interface to what a guest needs from the host: a uid, network connections and a systemd scope.

    It has one implementation for installed nodes, and one that works without root privileges.
    """

    @abstractmethod
    def identity(self, vmid: int) -> Identity | None:
        """Returns the user that runs the guest's QEMU, or ``None`` if QEMU runs as the daemon's user."""

    @abstractmethod
    def bridges(self) -> frozenset[str] | None:
        """Returns the bridges that a guest's network card can use, or ``None`` if cards need no bridge."""

    def bridge_states(self) -> dict[str, Bridge]:
        """Returns the settings of the ``bridges``. They don't change when a guest starts."""
        states = {}
        for name in self.bridges() or ():
            with contextlib.suppress(GuestError, OSError):  # it has just been removed
                states[name] = tap.read_bridge(name).without_guests()
        return states

    def bridge_exists(self, bridge: str) -> bool:
        """Returns whether a guest's network card can use this bridge on this node."""
        bridges = self.bridges()
        return bridges is None or bridge in bridges

    @abstractmethod
    async def open_link(self, vmid: int, key: str, nic: Nic) -> Link:
        """Open the host's side (the tap) of one network card. Raises ``GuestError``.

        The returned ``Link`` contains file descriptors, which the caller must close.
        """

    @abstractmethod
    async def change_link(self, vmid: int, key: str, old: Nic, new: Nic) -> None:
        """Give the tap of a running guest's network card the bridge, VLANs and rate limit of ``new``.

        Either both ``old`` and ``new`` have a bridge, or neither has. On failure, restores the settings of
        ``old`` and raises ``GuestError``.
        """

    @abstractmethod
    async def move_to_scope(self, config: GuestConfig, pids: Sequence[int]) -> None:
        """Move the processes into the guest's systemd scope before the guest runs. Raises ``KvorumError``."""

    async def limit(self, config: GuestConfig) -> None:
        """Set a running guest's CPU limits, or remove them. Raises ``KvorumError``."""
        return

    async def lower_priority(self, pid: int, name: str) -> None:
        """Lower a process's CPU and I/O weight, so that guests take precedence when the node is busy.

        The process is moved into a systemd scope of its own. ``name`` describes the process, and becomes part
        of the scope's name. Raises ``KvorumError``.
        """
        return

    async def keep_beyond_daemon(self, pid: int, name: str) -> None:
        """Move a process into a systemd scope of its own, so that it outlives pvedaemon.

        When the host shuts down, the process ends after pvedaemon. Raises ``KvorumError``.
        """
        return

    def qemu_pids(self) -> dict[int, int]:
        """Returns the pids of the guests' QEMU processes on this node, by VM id. This call blocks.

        The processes are recognized by their uids, so a QEMU is found even if its ``RunRecord`` is lost. If
        guests don't have uids of their own (``PlainHostResources``), the result is empty.
        """
        return {}

    def unenforced_limits_warning(self, config: VmConfig) -> str:
        """Returns a warning if this node can't enforce the guest's CPU or network limits, else ``""``."""
        limits = [key for key in LIMITS if key in config.settings]
        return f"{' and '.join(limits)} need a node with systemd" if limits else ""

    def chown_volume_to_guest(self, vmid: int, volume: VolumeId, path: Path) -> None:
        """Make the guest's uid the owner of a volume's file.

        Raises ``GuestError`` if the volume does not belong to the guest. Only the VM id in the volume's name
        decides this, not the guest's configuration.
        """
        if owner(volume) != vmid:
            raise GuestError(f"'{volume}' does not belong to VM {vmid}, so its file is not given to it")
        self.chown_to_guest(vmid, path)

    def chown_to_guest(self, vmid: int, path: Path, mode: int = 0o600) -> None:
        """Make the guest's uid the owner of a file or directory. By default, nobody else has access."""
        identity = self.identity(vmid)
        try:
            if identity is not None:
                os.chown(path, identity.uid, identity.gid)
            path.chmod(mode)
        except OSError as error:
            nfs_hint = "; an NFS server must export it with no_root_squash" if os.geteuid() == 0 else ""
            hint = nfs_hint if isinstance(error, PermissionError) else ""
            raise GuestError(f"VM {vmid} can't get access to '{path}': {error.strerror}{hint}") from error


class PlainHostResources(HostResources):
    """Host resources without root privileges: no uid per guest, no systemd scopes, and NAT networking."""

    def identity(self, vmid: int) -> Identity | None:
        return None

    def bridges(self) -> frozenset[str] | None:
        return None

    async def open_link(self, vmid: int, key: str, nic: Nic) -> Link:
        self._refuse_vlans(key, nic)
        return Link()

    async def change_link(self, vmid: int, key: str, old: Nic, new: Nic) -> None:
        self._refuse_vlans(key, new)

    def _refuse_vlans(self, key: str, nic: Nic) -> None:
        if "tag" in nic.options or "trunks" in nic.options:
            raise GuestError(f"{key}: VLANs need a bridge; remove 'tag' and 'trunks'")

    async def move_to_scope(self, config: GuestConfig, pids: Sequence[int]) -> None:
        return


class SystemHostResources(HostResources):
    """The resources of an installed node."""

    def __init__(self, systemd: Systemd) -> None:
        self._systemd = systemd
        self._one_way = False
        """Whether rate limits work in only one direction on this kernel: towards the guest.

        This is detected when a network card with a rate limit is opened or changed.
        """

    def identity(self, vmid: int) -> Identity | None:
        uid = guest_uid(vmid)
        try:
            groups: tuple[int, ...] = (grp.getgrnam("kvm").gr_gid,)
        except KeyError:
            groups = ()
        return Identity(uid, uid, tuple(sorted({*groups, *device_groups()})))

    def qemu_pids(self) -> dict[int, int]:
        uids = find_by_uid_range(UID_BASE, UID_BASE + UID_COUNT - 1, PROGRAM)
        return {_vmid_of(uid, control_groups(pid)): pid for pid, uid in uids.items()}

    def bridges(self) -> frozenset[str] | None:
        return tap.bridges()

    async def open_link(self, vmid: int, key: str, nic: Nic) -> Link:
        if nic.bridge is None:
            check_unbridged(key, nic)
            return Link()
        taps = await tap.open_tap(vmid, key, nic)
        vhosts = [tap.open_vhost() for _ in taps.fds] if nic.model == "virtio" else []
        self._one_way |= taps.one_way
        return Link(taps.fds, tuple(fd for fd in vhosts if fd is not None), taps.mtu, is_vnet(nic.bridge))

    async def change_link(self, vmid: int, key: str, old: Nic, new: Nic) -> None:
        if new.bridge is None:
            check_unbridged(key, new)
        elif await tap.change_tap(vmid, key, old, new):
            self._one_way = True

    async def move_to_scope(self, config: GuestConfig, pids: Sequence[int]) -> None:
        from dbus_fast import Variant  # imported late: pveproxy loads this module but starts no guests

        scope = scope_of(config.vmid).path.name
        await self._systemd.reset_failed(scope)
        properties = {
            "Slice": Variant("s", "qemu.slice"),
            "CollectMode": Variant("s", "inactive-or-failed"),
            "Before": Variant("as", [HOST_UNIT]),
            **(_limits(config) if config.settings.keys() & set(LIMITS) else {}),
        }
        await self._systemd.start_scope(
            scope, pids, description=f"{config.label} ({config.name})", properties=properties
        )
        # From now on, a pause of HA would freeze the VM. An earlier one has found no scope.
        if Paths.system().ha_pause(config.vmid).exists():
            raise GuestError(f"{config.label} can't start, because HA has paused it").meaning(
                Failure.TRY_AGAIN
            )

    async def lower_priority(self, pid: int, name: str) -> None:
        from dbus_fast import Variant

        # A nice value would not help, because it only ranks processes within one scope. Between scopes, the
        # kernel divides the time by weight.
        properties = {
            "Slice": Variant("s", "qemu.slice"),
            "CollectMode": Variant("s", "inactive-or-failed"),
            "CPUWeight": Variant("t", BACKGROUND_WEIGHT),
            "IOWeight": Variant("t", BACKGROUND_WEIGHT),
        }
        await self._systemd.start_scope(
            f"kvorum-{name}-{pid}.scope", [pid], description=f"Kvorum: {name}", properties=properties
        )

    async def keep_beyond_daemon(self, pid: int, name: str) -> None:
        from dbus_fast import Variant

        properties = {
            "Slice": Variant("s", "qemu.slice"),
            "CollectMode": Variant("s", "inactive-or-failed"),
            # Containers stop before lxcfs. So their volumes' server outlasts them, even without pvedaemon.
            "Before": Variant("as", [HOST_UNIT, "pvedaemon.service", "lxcfs.service"]),
        }
        await self._systemd.start_scope(
            f"kvorum-{name}-{pid}.scope", [pid], description=f"Kvorum: {name}", properties=properties
        )

    async def limit(self, config: GuestConfig) -> None:
        await self._systemd.set_properties(f"{config.vmid}.scope", _limits(config))

    def unenforced_limits_warning(self, config: VmConfig) -> str:
        limits = [key for key in LIMITS if key in config.settings]
        warnings = []
        if limits and "cpu" not in _controllers():
            reason = "the host's control groups have no 'cpu' controller"
            warnings.append(f"{' and '.join(limits)} can't be enforced: {reason}")
        if self._one_way and (cards := [key for key, nic in config.nics.items() if nic.rate_bytes_s]):
            reason = "this node's kernel has no 'police' action"
            warnings.append(
                f"the rate of {' and '.join(cards)} only limits what the guest receives: {reason}"
            )
        return "; ".join(warnings)


def _limits(config: GuestConfig) -> dict[str, Variant]:
    """Returns the systemd properties for a guest's CPU limit and CPU weight (systemd.resource-control(5))."""
    from dbus_fast import Variant

    max_cores = float(config.text("cpulimit", "0"))
    weight = min(config.number("cpuunits", DEFAULT_WEIGHT), 10_000)
    return {
        "CPUQuotaPerSecUSec": Variant("t", round(max_cores * 1_000_000) if max_cores else 2**64 - 1),
        "CPUWeight": Variant("t", weight),
    }


def _controllers(root: Path = Path("/sys/fs/cgroup")) -> frozenset[str]:
    """Returns the cgroup controllers that are available on this host. Works with cgroup v1 and v2."""
    try:
        return frozenset((root / "cgroup.controllers").read_text().split())
    except OSError:
        return frozenset(path.name for path in root.iterdir()) if root.is_dir() else frozenset()


def close_links(links: dict[str, Link]) -> None:
    """Close the daemon's tap descriptors once QEMU has its own copies or has failed to start."""
    for link in links.values():
        for descriptor in (*link.fds, *link.vhost_fds):
            os.close(descriptor)
