"""Watches the *borrowers* of a guest's replicated volumes: other guests that have one attached for writing.

A borrower's writes bypass the owner's dirty bitmaps and points in time. So while a borrower runs, the owner
has no mark, and its runs fail. A copy made meanwhile would mix the volume's states.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.ids import VolumeId
from kvorum.core.memo import Memo
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.point_in_time.operations import possible_drives
from kvorum.replication.jobs.marks import Marks
from kvorum.replication.records.config import jobs
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.source import bitmap_prefix, replicated
from kvorum.storage import Storages, names


class Borrowers(Participant):
    """Keeps the replicas of this node's guests true while other guests write to their volumes."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        points: PointsInTime,
        marks: Marks,
        sessions: Sessions,
    ) -> None:
        self._sessions = sessions
        self._manager, self._storages, self._points, self._marks = manager, storages, points, marks
        self._operations: dict[int, tuple[Operation, frozenset[int]]] = {}
        """Each borrower's latest operation, such as its start, with the owners that it concerns."""
        self._running = Memo(self._find_running)

    def running(self) -> Mapping[int, str]:
        """Returns a clause for each owner that has a running borrower."""
        configs = [guest.config for guest in self._manager.all_running()]
        return self._running.of((self._manager.store.version, configs))

    def _find_running(self, state: tuple[int, list[GuestConfig]]) -> Mapping[int, str]:
        found = {}
        for config in state[1]:
            disks = [*config.disks.values()]
            with contextlib.suppress(KvorumError):
                disks += self._manager.registry.config(config.vmid).disks.values()
            for owner, volume in self._borrowed(config.vmid, disks).items():
                found[owner] = f"{config.label} is running and can write to '{volume}'"
        return found

    async def prepare(self, operation: Operation) -> None:
        """Refuse the run of an owner, or end what vouches for its replicas. Raises ``KvorumError``."""
        if operation.kind is Kind.READ_DISKS and operation.origin is Origin.REPLICATION:
            self._check_no_writer(operation.vmid)
        elif operation.may_write and (
            owners := self._borrowed(operation.vmid, possible_drives(self._manager, operation))
        ):
            self._operations[operation.vmid] = operation, frozenset(owners)
            for owner, volume in owners.items():
                await self._marks.withdraw(owner)
                await self._sessions.leave(owner, f"{self._manager.label(operation.vmid)} needs '{volume}'")
                await self._points.interrupt(owner, f"{self._manager.label(operation.vmid)} needs '{volume}'")
                for job in (job for job in jobs(self._manager.store).values() if job.vmid == owner):
                    await self._points.forget(owner, bitmap_prefix(job.id))

    def _check_no_writer(self, owner: int) -> None:
        if clause := self.running().get(owner):
            other = self._manager.type_of(owner).other
            raise ReplicationError(
                f"{clause}, and replication can't follow the writes of another {other}; the job runs again "
                f"when that {other} has stopped or detached the volume"
            )
        for vmid, (operation, owners) in self._operations.items():
            if owner in owners and self._manager.gate.busy(vmid) is operation:
                raise GuestLocked(
                    f"{self._manager.label(vmid)} has a volume of {self._manager.label(owner)}, and is busy "
                    f"({operation.purpose})"
                )

    def _borrowed(self, vmid: int, disks: Iterable[Disk]) -> dict[int, VolumeId]:
        """Returns those volumes of other guests that are writable and replicated, by owner."""
        found = {}
        for disk in disks:
            if disk.volume is None or not is_foreign(vmid, disk) or disk.flag("ro"):
                continue
            with contextlib.suppress(KvorumError):  # the owner is on another node, or does not exist
                if (owner := names.owner(disk.volume)) is not None:
                    own = replicated(self._manager.registry.config(owner), self._storages).values()
                    if any(each.volume == disk.volume for each in own):
                        found[owner] = disk.volume
        return found
