"""Describes a guest for HA's pause: what must be frozen and muted, or why a pause can't contain it.

A pause contains a guest if the guest can change nothing that another node sees. In doubt, it does not.

This module also repairs a resumed guest whose shared disk has not outlasted the pause.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from kvorum.core import clock
from kvorum.core.cgroup import CGROUPS
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.paths import Paths
from kvorum.guests.container.lxc import unit
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.volumes import ContainerVolumes, devices
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.running import Running
from kvorum.guests.qemu.disks import ignores_flushes, uses_page_cache
from kvorum.guests.qemu.host_resources import scope_of
from kvorum.guests.qemu.io_errors import IoError
from kvorum.guests.qemu.process import control_groups
from kvorum.ha.daemons.freezer import Pausable
from kvorum.ha.model import type_of, vmid_of
from kvorum.ha.status.reports import Outage
from kvorum.host_network.links import veth
from kvorum.storage import StorageError, Storages

_REACHING_ARGS = re.compile(r"(?<!\S)--?(drive|blockdev|hd[a-d]|fsdev|virtfs)\b|vfio|vhost-(user|vdpa|scsi)")
"""QEMU's arguments that add a disk, a shared folder, or a device that works outside of QEMU."""
_REACHING_LINES = ("lxc.net.", "lxc.include", "lxc.namespace.", "lxc.mount.fstab")
_RETRIES, _RETRIES_S = 5, 300.0
"""How often QEMU may repeat a failed request in so many seconds. After an outage, SMB fails it once more."""
_AFTERMATH_S = 3600
"""A later error is not blamed on the outage, because a guest that copes with it would be stopped."""


class CannotPause(KvorumError):
    """A pause would not contain a guest. The message is a sentence."""


class PausableGuests:
    """Implements ``guest_pause.Guests``."""

    def __init__(self, manager: GuestManager, volumes: ContainerVolumes, paths: Paths) -> None:
        self._manager = manager
        self._volumes = volumes
        self._retries: dict[int, list[tuple[int, float]]] = {}
        """For each VM that was resumed after a disk's error: after which outage, and when."""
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
        found = {port for config in self._configs(vmid) for port in ports(config, self._manager.storages)}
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

    async def repair(self, vmid: int, outage: Outage) -> str:
        """Deal with a shared disk's error since a pause. Returns what was done, or "".

        An SMB share fails the requests that wait for it. QEMU then pauses the VM, and can repeat them. An
        NFS 4 server may have ended the node's lease. The kernel then fails each request until the file is
        opened again, so the guest must restart. Raises ``KvorumError``.
        """
        manager, guest = self._manager, self._manager.running(vmid)
        if guest is None or not (errors := list(self._errors_since(guest, outage))):
            return ""
        shared = _shared_disks(guest.config, manager.storages)
        error = next((each for each in errors if each.key in shared), None)
        # While the storage is away, a start would fail, and HA would give the guest up.
        if error is None or await manager.storages.status(shared[error.key]) is None:
            return ""
        if (vm := manager.vm(vmid)) is not None and error is vm.io_error and await vm.refresh() != "io-error":
            return ""  # QEMU may report an error after the guest has gone on
        if manager.running(vmid) is not guest or manager.gate.pause_of(vmid):
            return ""
        recent = (each for each in self._retries.pop(vmid, ()) if clock.now() - each[1] < _RETRIES_S)
        retries = [each for each in recent if each[0] == outage.lost_at]
        if guest.status == "io-error" and len(retries) < _RETRIES:
            self._retries[vmid] = [*retries, (outage.lost_at, clock.now())]
            await manager.resume(vmid, origin=Origin.HA, skiplock=True)
            return f"goes on, because its storage answers again ({error.reason})"
        await manager.stop(vmid, origin=Origin.HA)
        return f"is restarted, because its disk has not outlasted the pause ({error.reason})"

    def _errors_since(self, guest: Running, outage: Outage) -> Iterator[IoError]:
        """Yields the disk errors of a guest that has not restarted since the outage. A full disk has none."""
        until = outage.ended_at + _AFTERMATH_S
        if (vm := self._manager.vm(guest.vmid)) is not None and vm.record.running_since < outage.ended_at:
            # An error that still stops the VM may be from the pause before this one.
            passed = vm.passed_error if vm.passed_error and vm.passed_error.at >= outage.lost_at else None
            errors = filter(None, (vm.io_error, passed))
            yield from (error for error in errors if error.at < until and not error.is_full)
        elif isinstance(guest, RunningContainer) and guest.running_since < outage.ended_at:
            attachment = self._volumes.in_use(guest.vmid)
            for entry in attachment.record.entries if attachment is not None and time.time() < until else ():
                if entry.device and not entry.read_only and devices.error_count(entry.device):
                    yield IoError(key=entry.key, volume=entry.volume, cause="file system error", at=0.0)

    def has_remains(self, vmid: int) -> bool:
        """Returns whether a guest has processes or open volumes here, or an operation works on it."""
        return self._manager.running(vmid) is not None or self._manager.gate.busy(vmid) is not None

    def notify_change(self) -> None:
        """Publish the guests' status again."""
        self._manager.notify_change()


def ports(config: GuestConfig, storages: Storages) -> set[int]:
    """Returns the TCP ports of the shared storages that a guest writes to. Raises ``CannotPause``."""
    if key := next(_reaching_settings(config), ""):
        raise CannotPause(f"A pause would not stop what {config.label} does through '{key}'.")
    found = set[int]()
    for key, storage in _shared_disks(config, storages).items():
        try:
            kind = storages.get(storage)
            found.update(kind.write_ports())
        except (StorageError, OSError) as error:
            raise CannotPause(
                f"A pause would not hold back what {config.label} writes to storage '{storage}': {error}."
            ) from None
        if _misses_errors(config, key, waits=kind.capabilities.waits):
            raise CannotPause(
                f"{config.label} might not notice that a pause has failed its writes to '{key}' on "
                f"storage '{storage}'."
            )
    return found


def _misses_errors(config: GuestConfig, key: str, *, waits: bool) -> bool:
    """Returns whether a guest could go on after a failed write. For ``waits``, see ``Capabilities``."""
    disk = config.disks[key]
    if waits:  # only lost locks fail a write, and then all later ones and each flush
        return ignores_flushes(disk)
    stops = all(disk.options.get(key, "stop") == "stop" for key in ("werror", "rerror"))
    is_qemus_disk = not (isinstance(config, ContainerConfig) or key in STATE_DISKS)
    return not (is_qemus_disk and stops) or uses_page_cache(disk)


def _shared_disks(config: GuestConfig, storages: Storages) -> dict[str, str]:
    """Returns the storage of each disk that is not known to be local, by the disk's key."""
    local = {entry.id for entry in storages.config().entries if not entry.shared}
    return {
        key: disk.volume.storage
        for key, disk in config.disks.items()
        if disk.volume and disk.volume.storage not in local and not (disk.is_cdrom or is_cloudinit(disk))
    }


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
