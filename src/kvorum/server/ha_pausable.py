"""Describes a guest for HA's pause: what must be frozen and muted, or why a pause can't contain it.

A pause contains a guest if the guest can change nothing that another node sees. In doubt, it does not.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from kvorum.container.lxc import unit
from kvorum.core.cgroup import CGROUPS
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.paths import Paths
from kvorum.guests.config import GuestConfig
from kvorum.guests.config.drives import is_cloudinit
from kvorum.guests.configs import parse_config
from kvorum.guests.container_config import ContainerConfig
from kvorum.ha.daemons.freezer import Pausable
from kvorum.ha.model import type_of, vmid_of
from kvorum.lifecycle.manager import GuestManager
from kvorum.network.links import veth
from kvorum.qemu.host_resources import scope_of
from kvorum.qemu.process import control_groups
from kvorum.storage import StorageEntry

_REACHING_ARGS = re.compile(r"(?<!\S)--?(drive|blockdev|hd[a-d]|fsdev|virtfs)\b|vfio|vhost-(user|vdpa|scsi)")
"""QEMU's arguments that add a disk, a shared folder, or a device that works outside of QEMU."""
_REACHING_LINES = ("lxc.net.", "lxc.include", "lxc.namespace.", "lxc.mount.fstab")


class CannotPause(KvorumError):
    """A pause would not contain a guest. The message is a sentence."""


class PausableGuests:
    """Implements ``guest_pause.Guests``."""

    def __init__(self, manager: GuestManager, paths: Paths) -> None:
        self._manager = manager
        self._has_cgroups = paths == Paths.system() and (CGROUPS / "cgroup.controllers").exists()

    def describe(self, sid: str, *, is_active: bool) -> Pausable:
        """Returns what a pause must freeze and mute. Raises ``CannotPause`` only for an active guest."""
        vmid = vmid_of(sid)
        if type_of(sid) is GuestType.VM:
            guest = Pausable(sid, str(scope_of(vmid).path))
        else:
            guest = Pausable(sid, str(unit.cgroup_of(vmid).path), veth.host_end(vmid, "net"))
        if not is_active:
            return guest
        self._check_cgroup(vmid)
        storages = {entry.id: entry for entry in self._manager.storages.config().entries}
        found = {port for config in self._configs(vmid) for port in ports(config, storages)}
        return msgspec.structs.replace(guest, ports=tuple(sorted(found)))

    def _check_cgroup(self, vmid: int) -> None:
        if not self._has_cgroups:
            raise CannotPause("Its guests run without systemd's cgroups.")
        # The file is empty once QEMU has ended. A container's cgroup is its unit's.
        vm = self._manager.vm(vmid)
        own = f"0::/{scope_of(vmid).path.relative_to(CGROUPS)}"
        if vm is not None and (lines := control_groups(vm.process.pid).splitlines()) and own not in lines:
            raise CannotPause(f"The QEMU of {vm.config.label} is not in its systemd scope.")

    def _configs(self, vmid: int) -> Iterator[GuestConfig]:
        """Yields the settings that a guest runs with, has been given since, and would start with."""
        registry = self._manager.registry
        if (running := self._manager.running(vmid)) is not None:
            yield running.config
        if registry.exists(vmid):
            config = registry.config(vmid)
        elif (file := registry.find_file(vmid)) is not None:
            config = parse_config(vmid, file.text, file.path)
        else:
            return
        yield config
        if config.pending:
            yield config.applied()

    def has_remains(self, vmid: int) -> bool:
        """Returns whether a guest has processes or open volumes here, or an operation works on it."""
        return self._manager.running(vmid) is not None or self._manager.gate.busy(vmid) is not None

    def notify_change(self) -> None:
        """Publish the guests' status again."""
        self._manager.notify_change()


def ports(config: GuestConfig, storages: Mapping[str, StorageEntry]) -> set[int]:
    """Returns the TCP ports of the shared storages that a guest writes to. Raises ``CannotPause``."""
    if key := next(_reaching_settings(config), ""):
        raise CannotPause(f"A pause would not stop what {config.label} does through '{key}'.")
    found = set[int]()
    for disk in config.disks.values():
        if disk.volume is None or disk.is_cdrom or is_cloudinit(disk):
            continue
        entry = storages.get(disk.volume.storage)
        if entry is not None and not entry.shared:
            continue
        if not (own := _ports_of(entry, storages) if entry is not None else ()):
            raise CannotPause(
                f"A pause would not hold back what {config.label} writes to storage '{disk.volume.storage}'."
            )
        found.update(own)
    return found


def _ports_of(entry: StorageEntry, storages: Mapping[str, StorageEntry]) -> tuple[int, ...]:
    """Returns the ports whose mute is known to hold back a shared storage's writes; otherwise none."""
    return ()


def _reaching_settings(config: GuestConfig) -> Iterator[str]:
    """Yields the settings with which a guest reaches beyond its cgroup, its cards and its volumes."""
    for key, disk in config.disks.items():
        if disk.file.startswith("/") and not (disk.is_cdrom or disk.flag("ro")):
            yield key
    if config.text("hookscript"):  # what it has set up on the node, such as an address, would stay
        yield "hookscript"
    if isinstance(config, ContainerConfig):
        yield from (key for key, device in config.devices.items() if Path(device.path).is_block_device())
        yield from (line.key for line in config.raw if line.key.startswith(_REACHING_LINES))
        yield from ("lxc.mount.entry" for _ in config.raw_binds)
    else:
        yield from (key for key in config.settings if key.startswith(("hostpci", "virtiofs")))
        yield from ("args" for _ in _REACHING_ARGS.finditer(config.text("args")))
