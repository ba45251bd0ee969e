"""Manages this node's replicas: their volumes, restore points and records.

Every operation leaves the replica in a consistent state, even if the node crashes in the middle of it.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.intents import SUFFIX, Intent, Unreadable, read_all
from kvorum.replication import replica as core
from kvorum.replication.replica import Point, Replica


class ReplicationError(KvorumError):
    """A guest could not be replicated. The message says why."""


class Volumes(ABC):
    """The storage operations that replicas need. A volume's name is its volume id."""

    @abstractmethod
    async def make(
        self, vmid: int, storage: str, rest: str, size_bytes: int, reserve: Callable[[str], None]
    ) -> str:
        """Create an empty volume and return its name, which ends with ``rest``.

        ``reserve`` is called with the name before the volume is created, and may block.
        """

    @abstractmethod
    async def grow(self, volume: str, size_bytes: int) -> None:
        """Enlarge a volume to this size if necessary. The new part reads as zeroes."""

    @abstractmethod
    async def rename(self, volume: str, vmid: int, rest: str, reserve: Callable[[str], None]) -> str:
        """Rename a volume, and return its new name, which ends with ``rest``.

        ``reserve`` is called with the new name before the volume is renamed, and may block.
        """

    @abstractmethod
    async def free(self, volume: str) -> None:
        """Remove a volume if it exists and no guest uses it as a disk."""

    @abstractmethod
    async def snapshots(self, volume: str) -> frozenset[str]:
        """Returns the names of a volume's snapshots."""

    @abstractmethod
    async def snapshot(self, volume: str, name: str) -> None:
        """Make a snapshot of a volume."""

    @abstractmethod
    async def roll_back(self, volume: str, name: str) -> None:
        """Roll a volume back to a snapshot."""

    @abstractmethod
    async def delete_snapshot(self, volume: str, name: str) -> None:
        """Delete a snapshot."""


class OpenVolumes(ABC):
    """Takes and deletes snapshots of volumes that another process has open for writing.

    Only the process that has a volume open may change its snapshots, so the operations go through it.
    """

    keys: frozenset[str]
    """The keys of the disks that are open."""

    @abstractmethod
    async def snapshot(self, keys: Collection[str], name: str) -> None:
        """Make a snapshot of these disks."""

    @abstractmethod
    async def delete_snapshot(self, keys: Collection[str], name: str) -> None:
        """Delete the snapshot of these disks."""


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """A disk that the source sends."""

    key: str
    size: int
    storage: str
    """The disk's storage on the source."""


class Replicas:
    """Manages the replicas on this node, with one record for each job.

    Only one task at a time may change a job's record.
    """

    def __init__(self, volumes: Volumes, folder: Path) -> None:
        self._volumes = volumes
        self._folder = folder
        self._tidied: set[str] = set()
        """The jobs whose replicas are known to have no leftover volumes or snapshots."""
        self.changed = asyncio.Event()
        """Set when a record was written."""
        self._begun = set[str]()
        """The jobs whose volumes are being written."""
        self._expired: dict[str, tuple[Point, ...]] = {}
        """Maps job ids to the expired restore points whose snapshots ``clean_up`` still has to remove."""
        self._held: Counter[tuple[str, str]] = Counter()
        """Maps (job id, restore point id) to the number of operations that are reading the restore point."""
        self._written: dict[str, Replica] = {}
        """A cache of the records that this object has written, because a run needs its record many times."""

    def read(self, job: str) -> Replica | None:
        """Returns the record of a job. Raises ``ReplicationError`` if it can't be read. This call blocks."""
        try:
            return self._record(job).read()
        except Unreadable as error:
            raise ReplicationError(
                f"replication job {job} can't run until its record on the target is repaired or removed "
                f"(without the record, the next run makes a full copy): {error}"
            ) from error

    async def current(self, job: str) -> Replica | None:
        """Returns a job's replica record, or ``None``.

        Unlike ``read``, this does not block the event loop.
        """
        return self._written.get(job) or await asyncio.to_thread(self.read, job)

    def all(self) -> list[Replica]:
        """Returns all records that can be read. This call blocks."""
        return [each for _, each in read_all(self._folder, Replica) if isinstance(each, Replica)]

    async def is_ready(self, guest: Replica, disks: Mapping[str, Disk]) -> bool:
        """Returns whether the replica's volumes already fit ``disks``, so that ``begin`` won't change them.

        If so, the volumes may stay open during ``begin``.
        """
        found = await self.current(guest.job)
        if found is None or guest.job not in self._tidied or not _is_same_guest(found, guest):
            return False
        return {key: size for key, (_, size) in found.volumes.items()} == _sizes(disks)

    async def begin(self, guest: Replica, disks: Mapping[str, Disk]) -> tuple[Replica, set[str]]:
        """Prepare a job's volumes for writing.

        ``guest`` is an empty replica record, which only identifies the job and its guest. It is used as the
        initial record if there is no replica yet.

        Returns the replica's updated record, and the keys of the disks whose volumes are new and empty.
        Raises ``KvorumError``.
        """
        job, sizes = guest.job, _sizes(disks)
        found = await self.current(job)
        if found is not None and not _is_same_guest(found, guest):
            await self.remove(job)  # another guest had the same id
            found = None
        now = found or guest
        if job not in self._tidied:
            now = await self._tidy(now)
        fresh = core.outdated(now, sizes)
        volumes = {key: each for key, each in now.volumes.items() if key in disks and key not in fresh}
        for key in core.grown(now, sizes):
            await self._volumes.grow(volumes[key][0], sizes[key])
            volumes[key] = (volumes[key][0], sizes[key])
        now = msgspec.structs.replace(
            now, guest=guest.guest, uuid=guest.uuid, source=guest.source, volumes=volumes
        )
        if fresh:
            self._tidied.discard(job)  # if this is interrupted, the next run removes the new volumes
        for key in sorted(fresh):

            def reserve(volume: str) -> None:
                nonlocal now
                now = msgspec.structs.replace(now, made=(*now.made, volume))
                self._write_blocking(now)

            volumes[key] = (
                await self._volumes.make(
                    guest.vmid, disks[key].storage, _name_suffix(job, key), sizes[key], reserve
                ),
                sizes[key],
            )
        now = msgspec.structs.replace(now, volumes=volumes)
        if now != found:
            await self._write(now)  # the record must be on disk before the volumes get any data
        self._begun.add(job)
        return now, fresh

    def point(self, job: str, id: str) -> tuple[Replica, Point]:
        """Returns a job's replica record and the restore point ``id``. This call blocks.

        An empty ``id`` selects the newest restore point. Raises ``ReplicationError`` if the restore point
        does not exist.
        """
        found = self.read(job)
        point = core.find_point(found, id) if found is not None else None
        if found is None or point is None:
            which = f"restore point '{id}'" if id else "restore point"
            raise ReplicationError(f"replication job {job} has no {which}; see 'pvesr points {job}'")
        return found, point

    @contextlib.contextmanager
    def holding(self, job: str, id: str) -> Iterator[None]:
        """Prevent a restore point from expiring while the context is open."""
        self._held[job, id] += 1
        try:
            yield
        finally:
            self._held[job, id] -= 1

    def is_held(self, job: str) -> bool:
        """Returns whether a restore point of a job is being read."""
        return any(readers for (each, _), readers in self._held.items() if each == job)

    async def complete(
        self, job: str, point: Point, keep: int = 1, inside: OpenVolumes | None = None
    ) -> Replica:
        """Make a restore point of the volumes' current content, and keep the newest ``keep`` restore points.

        If another process has volumes open for writing, their snapshots are taken through ``inside``. Raises
        ``KvorumError``.
        """
        now = await self.current(job)
        if now is None or job not in self._begun:
            raise ReplicationError(f"replication job {job}: no transfer is in progress")
        held = [id for (each, id), readers in self._held.items() if each == job and readers]
        after = core.completed(now, point, keep, held)
        assert after.newest is not None
        name = after.newest.snapshot
        now_at = after.newest.disks
        opened = frozenset[str]() if inside is None else inside.keys & now_at.keys()
        self._tidied.discard(job)
        if inside is not None and opened:
            await inside.snapshot(opened, name)
        await _all(self._volumes.snapshot(now_at[key], name) for key in now_at.keys() - opened)
        await self._write(after)
        self._begun.discard(job)
        self._expired[job] = tuple(old for old in now.points if old not in after.points)
        return after

    async def clean_up(self, job: str, inside: OpenVolumes | None = None) -> None:
        """Remove the snapshots and volumes that became obsolete when the last restore point was made.

        If this is interrupted, the next call of ``begin`` finishes the clean-up. Raises ``KvorumError``.
        """
        now, expired = await self.current(job), self._expired.pop(job, None)
        if now is None or expired is None:
            return
        opened = frozenset[str]() if inside is None else inside.keys & now.volumes.keys()
        for old in expired:
            there = {key for key in opened if old.disks.get(key) == now.volumes[key][0]}
            if inside is not None and there:
                await inside.delete_snapshot(there, old.snapshot)
            rest = [volume for key, volume in old.disks.items() if key not in there]
            await _all(self._volumes.delete_snapshot(volume, old.snapshot) for volume in rest)
        if core.unneeded(now):
            await self._tidy(now)
        self._tidied.add(job)

    def register(self, replica: Replica) -> None:
        """Write the record of a new replica whose volumes the caller provides.

        Blocks. Raises ``KvorumError``.
        """
        self._write_blocking(replica)

    async def adopt(
        self,
        job: str,
        vmid: int,
        guest: str,
        uuid: str,
        volumes: Mapping[str, tuple[str, int]],
        renamed: Callable[[str, str], None] = lambda old, new: None,
    ) -> None:
        """Make a new replica from a guest's old disks, which stayed on this node when the guest moved away.

        ``volumes`` maps each disk's key to its volume id and size. ``renamed`` is called with each volume's
        old and new name, and may block. The next run compares the volumes with the guest's current disks.
        Raises ``KvorumError``.
        """
        if await self.current(job) is not None:
            raise ReplicationError(f"replication job {job} already has a replica on this node")
        now = Replica(job=job, vmid=vmid, guest=guest, uuid=uuid)

        def reserve(volume: str) -> None:
            nonlocal now
            now = msgspec.structs.replace(now, made=(*now.made, volume))
            self._write_blocking(now)

        kept = {}
        for key, (volume, size) in volumes.items():
            kept[key] = (await self._volumes.rename(volume, vmid, _name_suffix(job, key), reserve), size)
            await asyncio.to_thread(renamed, volume, kept[key][0])
        self._tidied.discard(job)
        await self._write(msgspec.structs.replace(now, volumes=kept))

    async def roll_back_volume(self, replica: Replica, volume: str, point: core.Point) -> None:
        """Roll a volume back to a restore point. Raises ``KvorumError``."""
        # An interrupted run may have left a newer snapshot, and ZFS rolls back only to the newest one.
        for name in core.orphaned_snapshots(replica, volume, await self._volumes.snapshots(volume)):
            await self._volumes.delete_snapshot(volume, name)
        await self._volumes.roll_back(volume, point.snapshot)

    async def forget_sizes(self, job: str) -> None:
        """Set the volume sizes in a job's record to 0, because a rollback may shrink the volumes.

        The next run then enlarges the volumes where necessary, and records their sizes again.
        """
        now = await self.current(job)
        if now is not None:
            volumes = {key: (volume, 0) for key, (volume, _) in now.volumes.items()}
            await self._write(msgspec.structs.replace(now, volumes=volumes))

    async def remove(self, job: str) -> None:
        """Remove a job's volumes and its record. Raises ``KvorumError``, and can be repeated."""
        if self.is_held(job):
            raise ReplicationError(f"replication job {job}: a restore point is being read; try again later")
        found = await self.current(job)
        if found is not None:
            # Empty the record first, so that no run can build on a half-removed replica.
            await self._write(msgspec.structs.replace(found, points=(), volumes={}))
            for volume in found.made:
                await self._volumes.free(volume)
            self._written.pop(job, None)
            await durable.in_thread(self._record(job).remove)

    async def _tidy(self, now: Replica) -> Replica:
        """Remove the volumes and snapshots that the replica no longer needs. Returns the updated record.

        If a removal fails, the next call tries again.
        """
        gone = []
        for volume in now.made:
            if volume in core.unneeded(now):
                await self._volumes.free(volume)
                gone.append(volume)
                continue
            for name in core.orphaned_snapshots(now, volume, await self._volumes.snapshots(volume)):
                await self._volumes.delete_snapshot(volume, name)
        if gone:
            left = tuple(volume for volume in now.made if volume not in gone)
            now = msgspec.structs.replace(now, made=left)
            await self._write(now)
        self._tidied.add(now.job)
        return now

    async def _write(self, now: Replica) -> None:
        await durable.in_thread(self._write_blocking, now)
        self.changed.set()

    def _write_blocking(self, now: Replica) -> None:
        self._written.pop(now.job, None)
        try:
            self._record(now.job).write(now)
        except OSError as error:
            raise ReplicationError(
                f"can't write the record of replication job {now.job} to '{self._folder}': {error.strerror}"
            ) from error
        self._written[now.job] = now

    def _record(self, job: str) -> Intent[Replica]:
        return Intent(self._folder / f"{job}{SUFFIX}", Replica)


def _sizes(disks: Mapping[str, Disk]) -> dict[str, int]:
    return {key: disk.size for key, disk in disks.items()}


def _is_same_guest(found: Replica, guest: Replica) -> bool:
    return found.vmid == guest.vmid and core.same_guest(found, guest)


def _name_suffix(job: str, key: str) -> str:
    """Returns the name suffix for a disk's new volume, such as ``replica-0-scsi0-1f2e3d``."""
    return f"{core.PREFIX}{job.partition('-')[2]}-{key}-{secrets.token_hex(3)}"


async def _all(works: Iterable[Awaitable[None]]) -> None:
    """Await all of ``works`` concurrently, even if one fails. Then raise the first error, if any."""
    done = await asyncio.gather(*works, return_exceptions=True)
    if failed := next((each for each in done if each is not None), None):
        raise failed
