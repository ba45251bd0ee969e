"""Tells the record of copies when the tracker finds that a guest's disks may have gone back in time."""

from __future__ import annotations

from msgspec.structs import replace

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.replication.records import primary

_END_TRACKING = frozenset({Kind.MIGRATE, Kind.RESTORE, Kind.REASSIGN_DISK, Kind.TEMPLATE})


async def pass_on_doubt(manager: GuestManager, vmid: int) -> str:
    """If there is a doubt, have all replicas keep their state. Returns the doubt. Raises ``KvorumError``."""
    tracker = manager.starter.tracker
    if primary.node_of(manager.store, vmid) != manager.store.node:
        return ""
    if doubt := (await tracker.record(vmid)).doubt:
        await primary.doubt(manager.store, vmid)
        await tracker.edit(vmid, lambda record: replace(record, doubt="", known={}))
    return doubt


class Descent(Participant):
    """Does so without a run too, because the job may be disabled, and the tracker's record is local."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager

    async def prepare(self, operation: Operation) -> None:
        if operation.kind in _END_TRACKING:
            if self._manager.running(operation.vmid) is None:
                await self._manager.starter.tracker.foreign_writes(operation.vmid)
            await pass_on_doubt(self._manager, operation.vmid)

    async def finish(self, operation: Operation) -> None:
        if operation.kind is Kind.START:
            await pass_on_doubt(self._manager, operation.vmid)
