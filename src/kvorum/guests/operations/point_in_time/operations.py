"""Keeps the tracking of changes true across the operations on a guest."""

from __future__ import annotations

import contextlib

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.container_runner import volumes_of
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.references import distinct_references
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.storage.names import owner

_KEEP_CONTENT = frozenset({Kind.SNAPSHOT, Kind.DELETE_SNAPSHOT, Kind.RESIZE, Kind.TAKE_OVER})
"""These write to a stopped guest's volumes. They keep the content, or tell the tracker themselves."""
_REPLACE_DISKS = frozenset({Kind.CREATE, Kind.RESTORE, Kind.DESTROY, Kind.REASSIGN_DISK, Kind.TEMPLATE})


class TrackedOperations(Participant):
    """Vouches for an operation's writes to closed volumes."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager, self._tracker = manager, manager.starter.tracker
        self._checked = set[int]()
        """The stopped guests whose volumes only their present operation has written to."""

    async def prepare(self, operation: Operation) -> None:
        vmid, kind = operation.vmid, operation.kind
        if operation.may_write:
            await self._void_borrowed(operation)
        if not self._is_closed(vmid):
            return
        if kind in _REPLACE_DISKS:
            await self._tracker.begin_anew(vmid)
        elif kind in _KEEP_CONTENT or operation.keeps_content:
            await self._tracker.settled(vmid)
            self._checked.add(vmid)

    async def finish(self, operation: Operation) -> None:
        vmid, registry = operation.vmid, self._manager.registry
        is_checked = vmid in self._checked
        self._checked.discard(vmid)
        # A new volume may get a former one's name.
        if operation.kind in (Kind.CONFIGURE, Kind.MOVE_DISK, Kind.CHANGE_IMAGE):
            present = {(key, disk.file) for key, disk in registry.config(vmid).disks.items()}
            tracks = (await self._tracker.record(vmid)).disks.items()
            present |= {(key, track.volume) for key, track in tracks if track.period}  # QEMU may have it yet
            await self._tracker.edit(vmid, lambda record: record.only(lambda *disk: disk in present))
        if operation.kind in (Kind.MIGRATE, Kind.DEPART) and not registry.exists(vmid):
            await self._tracker.begin_anew(vmid)
        elif is_checked:
            await self._tracker.restamp(vmid)

    async def _void_borrowed(self, operation: Operation) -> None:
        """End the tracking of other guests' volumes to which this guest may write."""
        drives = [each for each in possible_drives(self._manager, operation) if not each.flag("ro")]
        volumes = {each.file for each in drives}
        for vmid in {owner(each.volume) for each in drives if each.volume is not None} - {operation.vmid}:
            if vmid is not None:
                await self._tracker.edit(
                    vmid, lambda record: record.only(lambda _, name: name not in volumes)
                )

    def _is_closed(self, vmid: int) -> bool:
        is_container = self._manager.type_of(vmid) is GuestType.CONTAINER
        is_mounted = is_container and vmid in volumes_of(self._manager).attachments()
        return self._manager.running(vmid) is None and not is_mounted


def possible_drives(manager: GuestManager, operation: Operation) -> list[Disk]:
    """Returns the drives that a guest may have after an operation."""
    disks = []
    with contextlib.suppress(KvorumError):  # the guest is new, or the operation fails too
        disks += [ref.disk for ref in distinct_references(manager.registry.config(operation.vmid))]
    for key, text in operation.changes.items():
        with contextlib.suppress(ValueError, KvorumError):
            disks += [Disk.parse(text)] if is_disk_key(key) else []
    return disks
