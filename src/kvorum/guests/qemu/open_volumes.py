"""Keeps the volumes of running guests open.

The file ``VMID.volumes`` lists them, so that a restarted daemon can count them again. The list can differ
from the guest's configuration: while a disk is moved, for example, QEMU has two volumes for one drive.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.storage import Storages
from kvorum.storage.images.formats import Holds
from kvorum.storage.names import base_of
from kvorum.storage.opened import OpenVolume


class GuestVolumes:
    """The volumes that are open for one type of guest. Each guest counts once as a volume's user."""

    def __init__(self, storages: Storages, files: RunFiles, type: GuestType) -> None:
        self.type = type
        self._storages = storages
        self._files = files
        self._by_guest: dict[int, dict[VolumeId, OpenVolume]] = {}

    async def open(self, vmid: int, volume: VolumeId, holds: Holds = Holds.DISK) -> OpenVolume:
        """Open a volume for a guest's QEMU. Raises ``StorageError``."""
        opened = self._storages.volumes.opened
        use = await opened.open(self._storages.of(volume), volume, self._user(vmid), holds)
        uses = self._by_guest.setdefault(vmid, {})
        earlier, uses[volume] = uses.get(volume), use
        if earlier is None:
            self._save(vmid)
        else:
            opened.forget(earlier)
        return use

    def find(self, vmid: int, volume: VolumeId) -> OpenVolume | None:
        """Returns a volume that is open for a guest. Accesses no storage."""
        return self._by_guest.get(vmid, {}).get(volume)

    def count_again(self, vmid: int, disks: Iterable[Disk]) -> None:
        """Count the volumes of a guest that an earlier daemon has started. Accesses no storage."""
        try:
            lines = self._files.path(vmid, "volumes").read_text().splitlines()
            volumes = {VolumeId.parse(line) for line in lines}
        except (OSError, ValueError):  # an older version wrote no such file
            volumes = _drive_volumes(disks)
        uses = self._by_guest.setdefault(vmid, {})
        for volume in volumes - uses.keys():
            with contextlib.suppress(KvorumError):  # the storage has been disabled or removed
                kind = self._storages.of(volume)
                uses[volume] = self._storages.volumes.opened.count(kind, volume, self._user(vmid))

    async def close_unused(self, guest: RunningGuest) -> None:
        """Close the volumes that are no longer drives of a guest. Call this after QEMU has let go of them."""
        if guest.process.ended.is_set():
            await self.close_all(guest.vmid)
        elif not guest.record.incoming:
            unused = self._by_guest.get(guest.vmid, {}).keys() - _drive_volumes(guest.config.disks.values())
            await self._close(guest.vmid, unused)

    async def close_all(self, vmid: int) -> None:
        """Close all volumes of a guest whose QEMU has ended, or has failed to start."""
        await self._close(vmid, list(self._by_guest.get(vmid, ())))

    def forget_all(self) -> None:
        """Stop counting the guests' volumes, but leave them active, because the guests outlive the daemon."""
        while self._by_guest:
            for use in self._by_guest.popitem()[1].values():
                self._storages.volumes.opened.forget(use)

    async def _close(self, vmid: int, volumes: Iterable[VolumeId]) -> None:
        closing = [self._by_guest[vmid].pop(volume) for volume in volumes]
        if not closing:
            return
        if not self._by_guest[vmid]:
            del self._by_guest[vmid]
        async with contextlib.AsyncExitStack() as stack:  # closes all of them, even after a cancellation
            for use in closing:
                stack.push_async_callback(self._storages.volumes.opened.close, use)
            self._save(vmid)

    def _user(self, vmid: int) -> str:
        return f"the running {self.type.label(vmid)}"

    def _save(self, vmid: int) -> None:
        path = self._files.path(vmid, "volumes")
        try:
            if volumes := self._by_guest.get(vmid):
                temp = path.with_name(path.name + ".new")
                temp.write_text("".join(f"{volume}\n" for volume in volumes))
                temp.replace(path)
                return
        except OSError:
            pass  # without the file, a restarted daemon counts the drives in the configuration
        with contextlib.suppress(OSError):
            path.unlink()


def _drive_volumes(disks: Iterable[Disk]) -> set[VolumeId]:
    """Returns the volumes of a guest's drives, and the bases of those that are linked clones."""
    volumes = {disk.volume for disk in disks if disk.volume is not None}
    return volumes | {base for volume in volumes if (base := base_of(volume)) is not None}
