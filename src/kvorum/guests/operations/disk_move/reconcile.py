"""Makes QEMU and the configuration agree on a guest's disks after an interrupted move.

If the configuration still names the old volume, the move is cancelled. If it already names the new volume,
QEMU is told to switch to the new volume. If QEMU can no longer switch, the configuration is changed back to
the old volume. Only then is a guest resumed that the move has paused.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Sequence
from pathlib import Path

from kvorum.core.guest_errors import GuestError, QmpLost
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.references import replaced
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.disk_move import mirror, switch
from kvorum.guests.qemu import block_nodes, descriptors
from kvorum.guests.qemu.disks import fd_set, lock_fd_set
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.storage import Storages
from kvorum.storage.images.protocol import is_same_volume

log = logging.getLogger(__name__)

ENDING_S = 5.0
STAT_DEADLINE_S = 30.0
_FD_SETS = "/dev/fdset/"


class DiskReconciler:
    """Repairs running guests after an interrupted disk move.

    Afterwards, a guest's configuration names the volumes that its QEMU really uses.
    """

    def __init__(self, manager: GuestManager, storages: Storages) -> None:
        self._manager = manager
        self._storages = storages

    async def restore(self, vmid: int, recorded: Sequence[VolumeId]) -> None:
        """Complete or cancel every interrupted move of a guest's disks.

        The caller must hold ``GuestManager.exclusive`` for the guest. ``recorded`` lists the volumes of the
        interrupted move. If this method raises ``KvorumError``, the caller must not remove these volumes yet.
        """
        guest = self._manager.vm(vmid)
        if guest is None or guest.record.incoming:
            return
        try:
            await self._restore(guest, recorded)
        except QmpLost:
            if not await guest.process.wait(ENDING_S):
                raise

    async def _restore(self, guest: RunningGuest, recorded: Sequence[VolumeId]) -> None:
        jobs = await mirror.jobs(guest.monitor)
        nodes = await block_nodes.query_nodes(guest.monitor)
        sets = await descriptors.fd_sets(guest.monitor)
        interrupted = []
        for key, disk in self._manager.registry.vm_config(guest.vmid).disks.items():
            _, second_node = block_nodes.names(key)
            has_second_set = fd_set(key, moved=True) in sets or lock_fd_set(key, moved=True) in sets
            if disk.volume is not None and (key in jobs or second_node in nodes or has_second_set):
                await self._reconcile_disk(guest, key, disk.volume, key in jobs, recorded)
                interrupted.append(key)
        await switch.resume(self._manager.starter, guest)
        for key in interrupted:
            await mirror.close_others(guest.monitor, key)

    async def _reconcile_disk(
        self, guest: RunningGuest, key: str, volume: VolumeId, has_job: bool, recorded: Sequence[VolumeId]
    ) -> None:
        monitor = guest.monitor
        if has_job and not await self._uses(guest, key, volume):
            log.info("VM %d: completing the move of %s to '%s'", guest.vmid, key, volume)
            try:
                await mirror.complete(monitor, key)
            except GuestError as error:
                log.warning("VM %d: %s", guest.vmid, error)
        if key in await mirror.jobs(monitor):
            await mirror.cancel_job(monitor, key)
        if not await self._uses(guest, key, volume):
            await self._match_config_to_qemu(guest, key, recorded)
        guest.config = self._manager.registry.vm_config(guest.vmid)

    async def _match_config_to_qemu(
        self, guest: RunningGuest, key: str, recorded: Sequence[VolumeId]
    ) -> None:
        """Change the configuration so that the drive ``key`` names the volume that QEMU really uses.

        The volume must be among the guest's unused volumes or in ``recorded``, which lists the volumes of the
        interrupted move. Otherwise raises ``GuestError``.
        """
        config = self._manager.registry.vm_config(guest.vmid)
        unused = [disk.volume for disk in config.unused.values()]
        for volume in (*recorded, *unused):
            if volume is not None and await self._uses(guest, key, volume):
                after, moved = with_drive_volume(config, key, volume), {config.disks[key].file: str(volume)}
                await self._manager.registry.replace(config, after, who="root@pam", moved=moved)
                log.warning("VM %d: %s stays on '%s', because QEMU still uses it", guest.vmid, key, volume)
                return
        configured, qemu_path = config.disks[key].file, await block_nodes.current_file(guest.monitor, key)
        raise GuestError(
            f"VM {guest.vmid}: {key} uses '{qemu_path}', but the configuration names '{configured}'"
        )

    async def _uses(self, guest: RunningGuest, key: str, volume: VolumeId) -> bool:
        """Returns whether the guest's drive uses a volume. Raises ``GuestError`` if that is unknown."""
        file = await block_nodes.current_file(guest.monitor, key)
        path = Path(self._storages.of(volume).location(volume))
        if not file.startswith(_FD_SETS):
            return is_same_volume(file, path)
        unknown = f"VM {guest.vmid}: can't find out whether {key} uses '{volume}'"
        descriptor = (await descriptors.fd_sets(guest.monitor)).get(int(file.removeprefix(_FD_SETS)))
        if descriptor is None:
            raise GuestError(f"{unknown}: QEMU no longer has '{file}'; stop and start the VM")
        try:
            async with asyncio.timeout(STAT_DEADLINE_S):
                return await asyncio.to_thread(_has_open, guest.record.pid, descriptor, path)
        except OSError as error:
            raise GuestError(f"{unknown}: {error.strerror or 'a storage does not answer'}") from error


def _has_open(pid: int, descriptor: int, path: Path) -> bool:
    """Returns whether a process's descriptor refers to ``path``. This call blocks."""
    return os.path.realpath(path) == str(Path(f"/proc/{pid}/fd/{descriptor}").readlink())


def with_drive_volume(config: VmConfig, key: str, volume: VolumeId) -> VmConfig:
    """Returns the configuration in which the drive ``key`` uses ``volume``.

    If the volume had an ``unused`` entry, the entry is removed.
    """
    old = config.disks[key]
    unused = frozenset(k for k, disk in config.unused.items() if disk.file == str(volume))
    assert old.volume is not None, "only disks with a volume are moved"
    return replaced(config.edit({}, unused), old.volume, volume, old.size_bytes or 0)
