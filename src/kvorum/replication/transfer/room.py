"""Keeps a replication run from filling the target's storages. ``storage.space`` has the rule."""

from __future__ import annotations

import asyncio
import contextlib
import errno
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.point_in_time import Extent, NbdError, PointDisk
from kvorum.replication.records.config import Job
from kvorum.replication.transfer.target import Ready
from kvorum.storage import Storages, statistics
from kvorum.storage.blocks.block_set import BLOCK_BYTES
from kvorum.storage.errors import NoSpace
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import Statuses, guarded, shortage
from kvorum.store import Store

SAMPLES = 256


class DoesNotFit(NoSpace):
    """The target's storage has no space for a run."""


class Room:
    """The free space on the target during one run."""

    def __init__(
        self, job: Job, type: GuestType, ready: Ready, call: Callable[[str], Awaitable[object]]
    ) -> None:
        """``call`` calls a method of the job's replica on the target."""
        self._job, self._type, self._call, self._space = job, type, call, ready.space
        self._storages = {
            key: VolumeId.parse(name).storage for key, (name, _) in ready.replica.volumes.items()
        }

    async def check(self, disks: Mapping[str, PointDisk], extents: Mapping[str, Sequence[Extent]]) -> None:
        """Raise ``NoSpace`` if these ranges of the disks don't fit."""
        extents = {key: [each for each in ranges if each.data] for key, ranges in extents.items()}

        def reason(measure: Callable[[str], int]) -> str:
            needed = Counter[str]()
            for key in extents:
                needed[self._storages[key]] += measure(key)
            return self._shortage(+needed)

        # Zeroes need no space, but a preallocated image has many. Finding them takes reads.
        if reason(lambda key: sum(extent.length for extent in extents[key])) and (
            text := await asyncio.to_thread(reason, lambda key: _data_bytes(disks[key], extents[key]))
        ):
            raise self._error(text)

    async def check_volume(self, storage: str, size_bytes: int) -> None:
        """Raise ``NoSpace`` if a new volume of the replica can't be filled."""
        await self.refresh()
        if reason := self._shortage({storage: size_bytes}):
            raise self._error(reason)

    async def refresh(self) -> None:
        """Ask the target for its free space again. Raises ``KvorumError``."""
        self._space = msgspec.convert(await self._call("space"), dict[str, StorageStatus]) or self._space

    async def guard[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Carry out a transfer. Raises ``NoSpace`` as soon as a storage is down to its reserve.

        The target then frees what the run has written.
        """
        try:
            return await guarded(work, self._look, self._error, node=self._job.target, before=self._space)
        except (NoSpace, NbdError) as error:
            if isinstance(error, NbdError) and error.code != errno.ENOSPC:
                raise
            with contextlib.suppress(KvorumError):  # the next run tries again
                await self._call("give-up")
            if isinstance(error, NoSpace):
                raise
            names = "' or '".join(sorted({*self._storages.values()}))
            raise self._error(f"storage '{names}' on node '{self._job.target}' is full") from error

    async def _look(self) -> Statuses:
        await self.refresh()
        return self._space

    def _shortage(self, needed: Mapping[str, int]) -> str:
        reasons = (
            shortage(self._space[storage], size, storage=storage, node=self._job.target)
            for storage, size in needed.items()
            if storage in self._space
        )
        return next(filter(None, reasons), "")

    def _error(self, reason: str) -> NoSpace:
        return DoesNotFit(
            f"the replica does not fit: {reason}; free some space there, or enlarge the storage; "
            f"'{self._type.disk_command} leftovers' there lists the kept replicas"
        )


async def forecast(
    store: Store, storages: Storages, vmid: int, source: str, target: str, sizes: Mapping[VolumeId, int]
) -> list[str]:
    """Returns a warning for each storage of ``target`` that is too small for a first copy of these volumes.

    ``sizes`` has the sizes that the guest sees. Only the node ``source`` knows how much of them is in use.
    """
    warnings = []
    for record in statistics.read_records(store, target).get(target, ()):
        status = StorageStatus(total=record.maxdisk, used=record.disk, avail=record.free)
        own = {str(volume): size for volume, size in sizes.items() if volume.storage == record.storage}
        check = partial(shortage, status, storage=record.storage, node=target)
        if not own or not check(sum(own.values())):
            continue
        used: dict[str, int] = {}
        if source == store.node:
            with contextlib.suppress(KvorumError):
                used = {each.volid: each.used for each in await storages.content(record.storage, vmid)}
        if reason := check(sum(min(size, used.get(volume) or size) for volume, size in own.items())):
            condition = "" if all(map(used.get, own)) else " if its disks are full"
            warnings.append(f"the replica of {Registry(store).label(vmid)} will not fit{condition}: {reason}")
    return warnings


def _data_bytes(disk: PointDisk, extents: Sequence[Extent]) -> int:
    """Estimates from samples how many bytes of some ranges are not empty blocks. This call blocks."""
    total = sum(extent.length for extent in extents)
    step, position, samples = max(BLOCK_BYTES, total // SAMPLES), 0, []
    with disk.open() as source:
        for extent in extents:
            while position < extent.length:
                block = source.read(extent.offset + position, min(BLOCK_BYTES, extent.length - position))
                samples.append(block != bytes(len(block)))
                position += step
            position -= extent.length
    return total * sum(samples) // max(1, len(samples))
