"""Provides what a guest's QEMU needs from the host: a uid, network connections, and a systemd scope.

``SystemHostResources`` is for installed nodes. Each guest has its own uid, a systemd scope ``VMID.scope`` in
``qemu.slice``, and taps in bridges. ``PlainHostResources`` is for ``kvorum serve`` and tests. With that
class, QEMU runs as the caller's user, without systemd, and uses its own NAT instead of bridges.
"""

from __future__ import annotations

import grp
import os
import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.core.ids import VolumeId
from kvorum.guests.config import GuestConfig, Nic
from kvorum.guests.config.drives import owner
from kvorum.guests.errors import GuestError
from kvorum.guests.qemu.nic import tap
from kvorum.guests.qemu.nic.arguments import Link
from kvorum.guests.qemu.process import Identity, control_groups, of_users
from kvorum.systemd import Systemd

if TYPE_CHECKING:
    from dbus_fast import Variant

HOST_UNIT = "pve-guests.service"
"""The systemd unit that stops the guests at host shutdown. Units ordered before it are stopped after it."""
UID_BASE = 0x7000_0000
"""The first uid of guests. It is in an unassigned range, see systemd.io/UIDS-GIDS."""
UID_COUNT = 0x7FFE_0000 - UID_BASE
PROGRAM = "qemu-system"
"""The prefix of the process name of every QEMU binary."""
LIMITS = ("cpulimit", "cpuunits")
"""Settings that the guest's systemd scope enforces."""
DEFAULT_WEIGHT = 100
"""The default ``CPUWeight`` of systemd."""
BEHIND_WEIGHT = 10
"""The ``CPUWeight`` and ``IOWeight`` of background processes that must not slow down guests."""


def guest_uid(vmid: int) -> int:
    """Returns the uid (and gid) of a guest's QEMU. All nodes use the same one, because disks may be shared.

    Two guests have the same uid only if their ids differ by a multiple of 268,304,384.
    """
    return UID_BASE + vmid % UID_COUNT


def _vmid_of(uid: int, groups: str) -> int:
    """Returns a QEMU's VM id from the name of its scope, or from its uid if it has no scope yet.

    The scope is preferred, because guests with very large ids can have the same uid as other guests.
    """
    named = (int(vmid) for vmid in re.findall(r"/(\d+)\.scope\b", groups))
    return next((vmid for vmid in named if guest_uid(vmid) == uid), uid - UID_BASE)


class HostResources(ABC):
    """The host's resources for guests, on an installed node or on an ordinary user's machine."""

    @abstractmethod
    def identity(self, vmid: int) -> Identity | None:
        """Returns the user that runs the guest's QEMU, or ``None`` if QEMU runs as the daemon's user."""

    @abstractmethod
    def bridge_exists(self, bridge: str) -> bool:
        """Returns whether a card can use this bridge on this node."""

    @abstractmethod
    async def open_link(self, vmid: int, key: str, nic: Nic) -> Link:
        """Open the host's side of one card. The caller closes the descriptors. Raises ``GuestError``."""

    async def open_links(self, config: GuestConfig) -> dict[str, Link]:
        """Open the host's side of all cards. Raises like ``open_link``."""
        links: dict[str, Link] = {}
        try:
            for key, nic in config.nics.items():
                links[key] = await self.open_link(config.vmid, key, nic)
        except BaseException:
            close_links(links)
            raise
        return links

    @abstractmethod
    async def admit(self, config: GuestConfig, pids: Sequence[int]) -> None:
        """Move the processes into the guest's scope before the guest runs. Raises ``KvorumError``."""

    async def limit(self, config: GuestConfig) -> None:
        """Set a running guest's CPU limits, or remove them. Raises ``KvorumError``."""
        return

    async def put_behind_guests(self, pid: int, name: str) -> None:
        """Lower a process's CPU and I/O weight, so that guests take precedence when the node is busy.

        ``name`` describes the process, and becomes part of its scope's name. Raises ``KvorumError``.
        """
        return

    def qemus(self) -> dict[int, int]:
        """Returns a mapping from VM id to QEMU's pid for this node, including guests without a run record.

        The mapping is empty if all guests run as the same user, because QEMUs are found by their uids.
        Blocks.
        """
        return {}

    def unlimited(self, config: GuestConfig) -> str:
        """Returns a warning about the guest's limits that this node can't enforce; empty if none."""
        wanted = [key for key in LIMITS if key in config.settings]
        return f"{' and '.join(wanted)} need a node with systemd" if wanted else ""

    def own_volume(self, vmid: int, volume: VolumeId, path: Path) -> None:
        """Make the guest's QEMU the owner of a volume's file. Raises ``GuestError`` for a foreign volume.

        A volume is foreign unless its name contains the guest's id. The guest's configuration is not
        consulted.
        """
        if owner(volume) != vmid:
            raise GuestError(f"'{volume}' does not belong to VM {vmid}, so its file is not given to it")
        self.own(vmid, path)

    def own(self, vmid: int, path: Path, mode: int = 0o600) -> None:
        """Make the guest's QEMU the owner of a file or directory. By default, nobody else has access."""
        identity = self.identity(vmid)
        try:
            if identity is not None:
                os.chown(path, identity.uid, identity.gid)
            path.chmod(mode)
        except OSError as error:
            squashed = "; an NFS server must export it with no_root_squash" if os.geteuid() == 0 else ""
            hint = squashed if isinstance(error, PermissionError) else ""
            raise GuestError(f"VM {vmid} can't get access to '{path}': {error.strerror}{hint}") from error


class PlainHostResources(HostResources):
    """The resources of an ordinary user: no other uids, no scopes, and QEMU's user networking."""

    def identity(self, vmid: int) -> Identity | None:
        return None

    def bridge_exists(self, bridge: str) -> bool:
        return True

    async def open_link(self, vmid: int, key: str, nic: Nic) -> Link:
        if "tag" in nic.options or "trunks" in nic.options:
            raise GuestError(f"{key}: VLANs need a bridge; remove 'tag' and 'trunks'")
        return Link()

    async def admit(self, config: GuestConfig, pids: Sequence[int]) -> None:
        return


class SystemHostResources(HostResources):
    """The resources of an installed node."""

    def __init__(self, systemd: Systemd) -> None:
        self._systemd = systemd
        self._one_way = False
        """Whether rate limits apply only to what guests receive. Detected when a limited card is opened."""

    def identity(self, vmid: int) -> Identity | None:
        uid = guest_uid(vmid)
        try:
            groups: tuple[int, ...] = (grp.getgrnam("kvm").gr_gid,)
        except KeyError:
            groups = ()
        return Identity(uid, uid, groups)

    def qemus(self) -> dict[int, int]:
        found = of_users(UID_BASE, UID_BASE + UID_COUNT - 1, PROGRAM)
        return {_vmid_of(uid, control_groups(pid)): pid for pid, uid in found.items()}

    def bridge_exists(self, bridge: str) -> bool:
        return tap.bridge_exists(bridge)

    async def open_link(self, vmid: int, key: str, nic: Nic) -> Link:
        if nic.bridge is None:
            if "tag" in nic.options or "trunks" in nic.options:
                raise GuestError(
                    f"{key}: 'tag' and 'trunks' need a bridge; add bridge=BRIDGE, or remove them"
                )
            return Link()
        taps = await tap.open_tap(vmid, key, nic)
        vhosts = [tap.open_vhost() for _ in taps.fds] if nic.model == "virtio" else []
        self._one_way |= taps.one_way
        return Link(taps.fds, tuple(fd for fd in vhosts if fd is not None), taps.mtu)

    async def admit(self, config: GuestConfig, pids: Sequence[int]) -> None:
        from dbus_fast import Variant  # here, because pveproxy imports this module but starts no guests

        scope = f"{config.vmid}.scope"
        await self._systemd.reset_failed(scope)
        properties = {
            "Slice": Variant("s", "qemu.slice"),
            "CollectMode": Variant("s", "inactive-or-failed"),
            "Before": Variant("as", [HOST_UNIT]),
            **(_limits(config) if config.settings.keys() & set(LIMITS) else {}),
        }
        await self._systemd.start_scope(
            scope, pids, description=f"VM {config.vmid} ({config.name})", properties=properties
        )

    async def put_behind_guests(self, pid: int, name: str) -> None:
        from dbus_fast import Variant

        # Nice values only matter within a scope. Between scopes, the scopes' weights decide.
        properties = {
            "Slice": Variant("s", "qemu.slice"),
            "CollectMode": Variant("s", "inactive-or-failed"),
            "CPUWeight": Variant("t", BEHIND_WEIGHT),
            "IOWeight": Variant("t", BEHIND_WEIGHT),
        }
        await self._systemd.start_scope(
            f"kvorum-{name}-{pid}.scope", [pid], description=f"Kvorum: {name}", properties=properties
        )

    async def limit(self, config: GuestConfig) -> None:
        await self._systemd.set_properties(f"{config.vmid}.scope", _limits(config))

    def unlimited(self, config: GuestConfig) -> str:
        wanted = [key for key in LIMITS if key in config.settings]
        sentences = []
        if wanted and "cpu" not in _controllers():
            why = "the host's control groups have no 'cpu' controller"
            sentences.append(f"{' and '.join(wanted)} can't be enforced: {why}")
        if self._one_way and (cards := [key for key, nic in config.nics.items() if nic.rate_bytes_s]):
            why = "this node's kernel has no 'police' action"
            sentences.append(f"the rate of {' and '.join(cards)} only limits what the guest receives: {why}")
        return "; ".join(sentences)


def _limits(config: GuestConfig) -> dict[str, Variant]:
    """Returns the CPU limit and the CPU weight of the scope (systemd.resource-control(5))."""
    from dbus_fast import Variant

    most = float(config.text("cpulimit", "0"))
    weight = min(config.number("cpuunits", DEFAULT_WEIGHT), 10_000)
    return {
        "CPUQuotaPerSecUSec": Variant("t", round(most * 1_000_000) if most else 2**64 - 1),
        "CPUWeight": Variant("t", weight),
    }


def _controllers(root: Path = Path("/sys/fs/cgroup")) -> frozenset[str]:
    """Returns the available controllers of this host's control groups, for version 2 or 1."""
    try:
        return frozenset((root / "cgroup.controllers").read_text().split())
    except OSError:
        return frozenset(path.name for path in root.iterdir()) if root.is_dir() else frozenset()


def close_links(links: dict[str, Link]) -> None:
    """Close the daemon's tap descriptors once QEMU has its own copies or has failed to start."""
    for link in links.values():
        for descriptor in (*link.fds, *link.vhost_fds):
            os.close(descriptor)
