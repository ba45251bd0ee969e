"""Sends a point-in-time copy of a guest's disks to the target of a replication job."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec

from kvorum.api.declaration import Peers, TaskLog
from kvorum.core import reconciler
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import DiskDamaged, GuestError, GuestLocked
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep.replicas import UNDO_S
from kvorum.core.stopwatches import Stopwatches
from kvorum.core.task_lines import detail
from kvorum.guests.lifecycle.disk_faults import is_short
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model.config import Disk as GuestDisk
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.config.references import foreign_message, volume_references
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.point_in_time import Extent, Interrupted, PointDisk, PointInTime, PointsInTime
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.qemu.tracking.record import REPLICATION
from kvorum.guests.qemu.transport.remote import Connections
from kvorum.guests.qemu.transport.serving import Endpoint
from kvorum.replication.records import carried, primary
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.records.contents import read_identity, read_shared_storages, uuid_of
from kvorum.replication.records.descent import pass_on_doubt
from kvorum.replication.records.failover import LOCK
from kvorum.replication.records.numbering import Numbering
from kvorum.replication.records.replica import Draft, Replica, Send, send_mode
from kvorum.replication.records.states import State
from kvorum.replication.transfer.comparison import (
    Comparison,
    LocalSide,
    RemoteSide,
    all_blocks,
    blocks_of,
    extents_of,
)
from kvorum.replication.transfer.messages import Disk, Snapshots
from kvorum.replication.transfer.places import LARGE_BYTES, Places
from kvorum.replication.transfer.priority import Priority
from kvorum.replication.transfer.progress import Progress, Remainder
from kvorum.replication.transfer.ranges import copy, release_rest
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.room import Room
from kvorum.replication.transfer.snapshot_source import SnapshotSender
from kvorum.replication.transfer.target import Ready, Request
from kvorum.storage import Storages
from kvorum.storage.blocks.block_set import BlockSet
from kvorum.storage.blocks.copier import own_thread
from kvorum.storage.renames import stamp_of

TRIM_BYTES = 2 << 20
"""Above this size, a run's long ranges are searched for holes, which may cost a look at a thin pool."""
CALL_S = 120.0
STALE_CONNECTION_S = 10.0
"""A reused connection counts as stale if a transfer fails within this many seconds of starting.

The transfer is then retried on a new connection.
"""
MIB = 1 << 20
_Begin = Callable[[Mapping[str, int]], Awaitable[Ready]]
"""Begins the run on the target, with the size of each disk."""


@dataclass(frozen=True, slots=True)
class Sent:
    """The result of a successful run."""

    at: float
    """The time of the restore point."""
    bytes: int
    id: str = ""
    """The restore point's id."""
    extra: bool = False
    """Whether the restore point displaces no other."""
    ids: Mapping[str, str] = field(default_factory=dict)
    """The id of each disk, by key."""


@dataclass(frozen=True, slots=True)
class InSync:
    """The session within which a run makes its restore point."""

    session: str
    capture: Callable[[str, Replica], Awaitable[None]] | None
    """Has the target take the snapshots for a restore point's id. It is ``None`` if the guest has stopped."""


class MustLeave(ReplicationError):
    """The replica needs more than a run within its session can do."""


class Sender:
    """Sends the disks of this node's guests to the targets of their replication jobs."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        points: PointsInTime,
        peers: Peers,
        folder: Path,
        wanted: Stopwatches,
    ) -> None:
        self._manager = manager
        self._storages = storages
        self._points = points
        self._peers = peers
        self.folder = folder
        self._connections = Connections(folder)
        self._last_points: dict[tuple[str, str], tuple[int, str]] = {}
        """Maps (job id, target) to the last run's epoch and restore point. A failed run leaves no entry."""
        self._numbering = Numbering(manager.store)
        self._kept: dict[str, str] = {}
        self.wanted = wanted
        """The restore point to which a guest is going back, by job. Runs keep it for a day if that fails."""
        self._admitted: list[int] = []
        """The guest of each run that the lock of a rollback no longer stops."""
        self._run_ended = reconciler.Signal()
        self._suspected: dict[str, Mapping[str, BlockSet]] = {}
        self.places = Places()
        self._priority = Priority(manager)
        self.progress = defaultdict[str, Progress](Progress)
        """The progress of each job's latest run."""

    async def close(self) -> None:
        """Close the connections to the targets."""
        await self._connections.close()

    @contextlib.contextmanager
    def keeping(self, job: Job, point: str) -> Iterator[None]:
        """Keep a restore point from expiring in the job's runs, also in one that has begun."""
        self._kept[job.id] = point
        try:
            yield
        finally:
            if self._kept.get(job.id) == point:
                del self._kept[job.id]

    async def make_room(self, job: Job) -> int:
        """Have restore points give way for a run that does not fit. Returns their number."""
        if job.id not in self._kept:
            with contextlib.suppress(KvorumError):  # the run's own error says more
                return msgspec.convert(await self.call(job, "give-way"), int)
        return 0

    @contextlib.contextmanager
    def suspecting(self, job: Job, blocks: Mapping[str, BlockSet]) -> Iterator[None]:
        """Have a job's runs also compare these blocks of each disk."""
        self._suspected[job.id] = blocks
        try:
            yield
        finally:
            del self._suspected[job.id]

    def reading(
        self, job: Job, base: str, log: TaskLog
    ) -> contextlib.AbstractAsyncContextManager[PointInTime]:
        """Provide a point in time as a run gets it, for a verification."""
        disks = replicated(self._manager.registry.config(job.vmid), self._storages)
        return self._points.take(
            job.vmid, f"verification of the replica on {job.target}", log,
            wanted=lambda key, _: key in disks, tracker=bitmap_prefix(job.id), base=base,
            history=job.points + 2, freezes=False,
        )  # fmt: skip

    async def run(
        self,
        job: Job,
        log: TaskLog,
        *,
        keep_point: str = "",
        extra: bool = False,
        in_sync: InSync | None = None,
    ) -> Sent:
        """Copy the guest's disks to the job's target, and make a restore point there.

        A rollback passes ``keep_point``, the restore point that must survive this run. Any other run raises
        ``GuestLocked`` while the guest is locked for a rollback. ``extra`` is as in ``Point``.
        ``in_sync`` may cause ``MustLeave``.

        Raises ``KvorumError`` if the run fails. A failure does not stop the guest.
        """
        self.progress[job.id] = Progress()
        await self._check_descent(job.vmid)
        epoch, disks = primary.epoch_of(self._manager.store, job.vmid), self._disks(job, log)
        # The ids are read before the disks. A disk that is replaced in between is then sent under an id that
        # has ended, which does no harm.
        file = self._manager.registry.file(job.vmid)
        ids = await disk_ids.assign(self._manager.store, file, [disk.file for disk in disks.values()])
        if keep_point:  # a run from before the lock, as after the rollback's shutdown, may be about to read
            if job.vmid in self._admitted:
                log.line("waiting until the run in progress has ended")
            await reconciler.until(lambda: job.vmid not in self._admitted, on=[self._run_ended.watch])
        elif self._manager.registry.lock(job.vmid) == LOCK:
            raise GuestLocked(
                f"{self._manager.label(job.vmid)} is locked (rollback), so its disks may be only partly "
                "restored; the job runs again when the rollback is complete"
            )
        with contextlib.ExitStack() as stack:
            self._admitted.append(job.vmid)
            stack.callback(self._run_ended.notify)
            stack.callback(self._admitted.remove, job.vmid)
            last_epoch, base = self._last_points.pop((job.id, job.target), (None, ""))
            if last_epoch != epoch:  # the guest may have been on another node since
                base = str(await self.call(job, "base") or await self._origin(job))
            timeline = await self._numbering.begin(job.vmid)
            if not keep_point:  # a rollback gives its own advice
                stack.enter_context(_advising_recovery(job, self._manager.type_of(job.vmid)))
            async with self._points.take(
                job.vmid, f"replication to {job.target}", log,
                wanted=lambda key, _: key in disks, tracker=bitmap_prefix(job.id), base=base,
                history=job.points + 2, sends_nothing=in_sync is not None and in_sync.capture is None,
                freezes=job.freezes,
            ) as point:  # fmt: skip
                self._check_same_disks(point.config, disks)
                await self._check_descent(job.vmid)
                sizes = await asyncio.to_thread(_sizes, point.disks.values())
                begin = partial(self._begin, job, point, sizes, ids, epoch, base, timeline, in_sync)
                if in_sync is None:
                    total = await self._transfer(job, point, sizes, begin, base, log)
                else:
                    total = await self._transfer_in_sync(job, point, sizes, begin, base, log, in_sync)
                text = point.config.document.render()
                keep: dict[str, object] = {"extra": True} if extra else {}
                keep["beside"] = keep_point or await self._held(job)
                complete = self.call(
                    job, "complete", point=point.id, at=point.at, config=text, sent=total, **keep
                )
                # The target completes the restore point while this node releases the guest's disks.
                completing = asyncio.create_task(complete, name=f"replica {point.id}")
                stack.callback(completing.cancel)
            await completing
        self._forget_removed_jobs()
        self._last_points[job.id, job.target] = epoch, point.id
        log.line(detail(f"the replica of {time.strftime('%F %T', time.localtime(point.at))} is complete"))
        known = {key: disk_ids.of(ids, disk.file).id for key, disk in disks.items()}
        return Sent(point.at, total, point.id, extra, known)

    async def _held(self, job: Job) -> str:
        """Returns the restore point to which the job's guest is going back, or ""."""
        young = (id for id, age_s in (await self.wanted.read(job.id)).items() if age_s < UNDO_S)
        return self._kept.get(job.id) or next(young, "")

    def _check_same_disks(self, config: GuestConfig, disks: Mapping[str, object]) -> None:
        """A run may have waited for a hot-plug. A session that follows it would lack the new disk."""
        if replicated(config, self._storages).keys() != disks.keys():
            raise Interrupted(f"{config.label}: its disks have changed")

    async def _check_descent(self, vmid: int) -> None:
        """If the disks may have gone back, have all replicas keep their state, and raise ``Interrupted``."""
        if doubt := await pass_on_doubt(self._manager, vmid):
            raise Interrupted(f"{self._manager.label(vmid)} may have lost data: {doubt}")

    async def _origin(self, job: Job) -> str:
        """Returns the id of the state in which the job's replica has become the guest's disks, or ""."""
        return (await self._points.tracker.record(job.vmid)).origin.partition(f"{bitmap_prefix(job.id)}.")[2]

    def _disks(self, job: Job, log: TaskLog) -> dict[str, GuestDisk]:
        """Returns the disks that a run sends, and warns about those of other guests."""
        config = self._manager.registry.config(job.vmid)
        disks = replicated(config, self._storages)
        if not disks:
            raise ReplicationError(
                f"{config.label} has no disk to replicate: all disks are on shared storages, have "
                f"replicate=0, or belong to another {config.type.other}; if that is intended, run "
                f"'pvesr delete {job.id}'"
            )
        for ref in volume_references(config):
            if ref.is_foreign and not ref.section and ref.key in _wanted(config, self._storages):
                log.warn(f"{foreign_message(ref)}, so it is not replicated")
        return disks

    def _forget_removed_jobs(self) -> None:
        configured = jobs(self._manager.store)
        self._last_points = {key: last for key, last in self._last_points.items() if key[0] in configured}
        for id in self.progress.keys() - configured.keys():
            del self.progress[id]

    async def _transfer_in_sync(
        self,
        job: Job,
        point: PointInTime,
        sizes: Mapping[str, int],
        begin: _Begin,
        base: str,
        log: TaskLog,
        in_sync: InSync,
    ) -> int:
        """Send only the EFI disk and the TPM. The replica has all that the other disks had at ``point``."""
        is_tracked = all(disk.incremental or key in STATE_DISKS for key, disk in point.disks.items())
        if in_sync.capture is None and not is_tracked:
            raise MustLeave("it has crashed, or another tool may have written to its disks")
        if job.id in self._suspected or (ready := await begin(sizes)).must_leave:
            raise MustLeave("the replica's disks or snapshots need an update")
        if in_sync.capture is not None:
            await in_sync.capture(point.id, ready.replica)
        rest = {key: size for key, size in sizes.items() if key in STATE_DISKS}
        return await self._send(job, point, await self._plan(job, point, ready, base, rest, log), ready)

    async def _transfer(
        self, job: Job, point: PointInTime, sizes: Mapping[str, int], begin: _Begin, base: str, log: TaskLog
    ) -> int:
        """Send the missing snapshots, and then the point's content. Returns the number of bytes."""
        wanted = self._snapshots(point).wanted
        await self.places.take(job.id, sum(sizes[key] for key in sizes if not point.disks[key].incremental))
        ready = await begin(sizes)
        for warning in ready.warnings:
            log.warn(warning)
        room = Room(job, self._manager.type_of(job.vmid), ready, partial(self.call, job))

        async def changes(now: Ready, key: str) -> list[Extent] | None:
            return None if key in self._suspected.get(job.id, ()) else await _changes(point, base, now, key)

        async def send() -> int:
            history, done = SnapshotSender(self, self._storages, job, point, ready, room, log), set[str]()
            if wanted:
                await room.check(point.disks, {key: await _all_data(point.disks[key]) for key in ready.fresh})
                done = await point.run(history.send(wanted, sizes, begin, changes))
            if history.sent_bytes:
                await room.refresh()
            rest = {key: size for key, size in sizes.items() if key not in done}
            extents = await self._plan(job, point, history.ready, base, rest, log)
            await room.check(point.disks, extents)
            return history.sent_bytes + await self._send(job, point, extents, history.ready)

        async def save(draft: Draft) -> None:
            await self.call(job, "draft", draft=msgspec.json.encode(draft).decode())

        progress = self.progress[job.id]
        progress.fresh = ready.fresh
        progress.is_bulk = any(
            _mode(ready, point.disks[key], base) is not Send.CHANGES for key in sizes.keys() - {*STATE_DISKS}
        )
        try:
            async with reconciler.running(progress.logger(log), progress.saver(point.id, save)):
                return await room.guard(send())
        finally:
            progress.can_make_way = False

    async def _plan(
        self,
        job: Job,
        point: PointInTime,
        ready: Ready,
        base: str,
        sizes: Mapping[str, int],
        log: TaskLog,
    ) -> dict[str, list[Extent]]:
        """Returns the ranges that must be sent of each disk. Disks that are not in ``sizes`` have none."""
        progress, remainders = self.progress[job.id], {key: Remainder() for key in point.disks}
        extents = {key: list[Extent]() for key in point.disks}
        for key, size in sizes.items():
            if key not in ready.fresh:
                remainders[key] = await self._remainder(job, point, ready, base, key, size)
                continue
            allocated = await point.disks[key].allocation(self._storages)
            extents[key] = (
                await _all_data(point.disks[key]) if allocated is None else extents_of(allocated, size)
            )
            remainders[key] = Remainder(blocks_of(extents[key]))
            if allocated is None and self._storages.of(_volume(point, key)).capabilities.zeroes_take_space:
                del remainders[key]  # a later run would fill the volume with the disk's zeroes
                progress.can_resume = False
        progress.remainders = remainders
        comparisons = [each.comparison for each in remainders.values() if each.comparison]
        await self._compare(job, comparisons)
        for key, size in sizes.items():
            disk = point.disks[key]
            if key not in ready.fresh:
                changes = extents_of(remainders[key].to_send, size)
                extents[key] = await self._with_holes(job, disk, size, _volume(point, key), changes)
            sending = sum(extent.length for extent in extents[key] if extent.data)
            mode = _mode(ready, disk, base)
            log.line(detail(f"{key}: sending {sending / MIB:.1f} of {size / MIB:.1f} MiB ({mode.value})"))
        return extents

    async def _remainder(
        self, job: Job, point: PointInTime, ready: Ready, base: str, key: str, size: int
    ) -> Remainder:
        """Returns what must be sent of a disk that has a volume on the target, and what must be compared."""
        disk, unsent, suspects = point.disks[key], BlockSet(), BlockSet()
        drafted = _drafted(ready.replica.draft, key, base) if disk.incremental else None
        if base == await self._origin(job):
            drafted = None  # no run has made this draft, so its suspects are only an estimate
        if drafted is None and _mode(ready, disk, base) is not Send.CHANGES:
            suspects = all_blocks(size)
            if ready.replica.draft is not None and not disk.incremental and key not in STATE_DISKS:
                self.progress[job.id].can_resume = False  # perhaps nothing records this disk's writes
        else:
            changes = await asyncio.to_thread(_data_extents, disk, recorded=True)
            suspects, unsent = drafted or (suspects, unsent)
            unsent |= await asyncio.to_thread(blocks_of, changes)
            suspects = (suspects | self._suspected.get(job.id, {}).get(key, BlockSet())) - unsent
        return Remainder(unsent, await self.comparison(job, disk, size, suspects) if suspects else None)

    def _snapshots(self, point: PointInTime) -> Snapshots:
        shared = read_shared_storages(self._manager.store)
        return Snapshots(wanted=carried.wanted(point.config, shared, point.disks), are_sent=True)

    async def _begin(
        self,
        job: Job,
        point: PointInTime,
        present: Mapping[str, int],
        ids: disk_ids.Ids | None,
        epoch: int,
        base: str,
        timeline: State | None,
        in_sync: InSync | None,
        sizes: Mapping[str, int],
    ) -> Ready:
        """``sizes`` may be those of a snapshot. Only the ``present`` ones show that a disk has shrunk."""
        requested, config = [], point.config
        for key, size in sizes.items():
            volume = config.disks[key].volume
            assert volume is not None
            id = "" if ids is None else disk_ids.of(ids, str(volume)).id or secrets.token_hex(12)
            stamp = await stamp_of(self._storages.of(volume), volume)
            compares = not point.disks[key].incremental
            disk = Disk(
                key=key, size=size, storage=volume.storage, id=id, stamp=stamp, compares=compares,
                is_short=is_short(key, config.disks[key], present[key]),
            )  # fmt: skip
            requested.append(disk)
        node = self._manager.store.node
        request = Request(
            job=job.id,
            vmid=job.vmid,
            guest=read_identity(self._manager.store, config),
            source=node,
            disks=tuple(requested),
            uuid=uuid_of(config),
            run=point.id,
            snapshots=self._snapshots(point),
            epoch=epoch,
            base=base,
            state=await self._numbering.next(job.vmid, timeline),
            session=in_sync.session if in_sync is not None else "",
            is_awaited=self._is_awaited(job.vmid),
            is_last=in_sync is not None and in_sync.capture is None,
        )
        answer = await self.call(job, "begin", request=msgspec.json.encode(request).decode())
        return msgspec.convert(answer, Ready, strict=False)  # the API returns booleans as 0 and 1

    def _is_awaited(self, vmid: int) -> bool:
        manager = self._manager
        is_off = manager.type_of(vmid) is GuestType.CONTAINER and manager.running(vmid) is None
        return is_off and manager.gate.runs(vmid, Kind.MIGRATE)

    async def extents(
        self, job: Job, disk: PointDisk, size: int, volume: VolumeId, changes: Sequence[Extent] | None
    ) -> list[Extent]:
        """Returns the ranges of a state of ``volume`` that must be sent. ``changes`` are its dirty ranges."""
        if changes is None:
            return await self.differences(job, disk, size)
        within = [
            each._replace(length=min(each.length, size - each.offset))
            for each in changes
            if each.offset < size
        ]
        return await self._with_holes(job, disk, size, volume, within)

    async def _with_holes(
        self, job: Job, disk: PointDisk, size: int, volume: VolumeId, changes: list[Extent]
    ) -> list[Extent]:
        """Returns the changes as data and holes. A guest's trim marks all its free space as changed."""
        long = blocks_of(each for each in changes if each.length >= MIB)
        if long.size_bytes <= TRIM_BYTES:
            return changes
        wanted, allocated = blocks_of(changes), await disk.allocation(self._storages)
        holes = long - (await own_thread(partial(_data_in, disk, long)) if allocated is None else allocated)
        if self._storages.of(volume).capabilities.zeroes_take_space:  # so only zero what has data there
            trims = long if allocated is None else holes
            wanted = (wanted - trims) | blocks_of(await self.differences(job, disk, size, trims))
        zeroes = [each._replace(data=False) for each in extents_of(wanted & holes, size)]
        return sorted([*extents_of(wanted - holes, size), *zeroes])

    async def differences(
        self, job: Job, disk: PointDisk, size: int, suspects: BlockSet | None = None
    ) -> list[Extent]:
        """Returns the ranges in which the first ``size`` bytes of a local disk differ from its copy.

        If ``suspects`` are given, neither node reads other blocks. Raises ``KvorumError``.
        """
        suspects = all_blocks(size) if suspects is None else suspects
        comparison = await self.comparison(job, disk, size, suspects)
        await self._compare(job, [comparison])
        return extents_of(comparison.found, size)

    async def comparison(self, job: Job, disk: PointDisk, size: int, suspects: BlockSet) -> Comparison:
        """Returns a comparison of a disk with its replica, which has not begun."""
        local = LocalSide(partial(disk.open, recorded=False), await disk.allocation(self._storages))
        return Comparison(disk.key, size, suspects, local, RemoteSide(partial(self.call, job)))

    async def _compare(self, job: Job, comparisons: Sequence[Comparison]) -> None:
        """A comparison rests for busy guests, unless its own guest is off until it has ended."""
        may_rest = not self._is_awaited(job.vmid) and self._manager.registry.lock(job.vmid) != LOCK
        for each in comparisons:
            await each.survey()
        progress = self.progress[job.id]
        progress.to_compare = sum(each.rest.size_bytes for each in comparisons)
        progress.compared, progress.since = 0, time.monotonic()
        with self._priority.comparing(job) as rest:
            for each in comparisons:
                while not each.is_done:
                    began = time.monotonic()
                    progress.compared += await each.step()
                    if may_rest and progress.to_compare > LARGE_BYTES and not each.is_done:
                        await rest(time.monotonic() - began)

    async def _send(
        self, job: Job, point: PointInTime, extents: Mapping[str, Sequence[Extent]], ready: Ready
    ) -> int:
        """Send the ranges, and have the target write them to disk. Returns the number of bytes sent.

        Afterwards, the rest of the point can't be read any more.
        """
        if not any(extents.values()):
            return 0
        await own_thread(partial(release_rest, point.disks, extents))
        endpoint = msgspec.convert(await self.call(job, "open"), Endpoint, strict=False)
        progress, limiter = self.progress[job.id], RateLimiter(job.rate_bytes_s)
        progress.to_send = sum(each.length for ranges in extents.values() for each in ranges if each.data)
        progress.since, follow = time.monotonic(), progress.copies.__setitem__

        async def send() -> int:
            async with self._connections.connect(endpoint, job.id) as path:
                return await copy(
                    point.disks, path, extents, limiter, endpoint.synced, ready.fresh, follow, _trimmed(ready)
                )

        reused, started_at = self._connections.has(endpoint, job.id), time.monotonic()
        try:
            return await send()
        except GuestError:
            if not reused or time.monotonic() - started_at > STALE_CONNECTION_S:
                raise  # don't retry, or the run would wait twice for a target that does not answer
            if any(each.has_trimmed for each in progress.copies.values()):
                raise  # only a new run makes the target drop this connection's requests
        return await send()  # the connection may have broken since the last run

    async def call(self, job: Job, method: str, **parameters: object) -> object:
        """Call an API method for the job's replica on the target node. Raises ``KvorumError``."""
        path = f"/kvorum/nodes/{job.target}/replica/{job.id}/{method}"
        return await self._peers.call(job.target, "POST", path, parameters, timeout=CALL_S)


@contextlib.contextmanager
def _advising_recovery(job: Job, type: GuestType) -> Iterator[None]:
    try:
        yield
    except DiskDamaged as error:
        raise DiskDamaged(
            f"{error}; '{type.timeline(job.vmid)}' lists the {type.noun}'s replicas, and "
            f"'pvesr recover {job.vmid} {job.id}' starts it from its replica"
        ) from error


def _mode(ready: Ready, disk: PointDisk, base: str) -> Send:
    """Returns how to send a disk whose dirty bitmap, if it has one, began at the restore point ``base``."""
    newest = ready.replica.newest
    incremental = disk.incremental and newest is not None and newest.bitmap_id == base
    return send_mode(ready.replica, disk.key, fresh=disk.key in ready.fresh, incremental=incremental)


def _trimmed(ready: Ready) -> set[str]:
    """Returns the disks whose qcow2 volumes share their clusters with the newest restore point.

    The EFI disk and the TPM are too small to gain, and are all that a run within a session sends.
    """
    kept = ready.replica.newest.disks if ready.replica.newest else {}
    return {
        key
        for key, (volume, _) in ready.replica.volumes.items()
        if volume.endswith(".qcow2") and kept.get(key) == volume and key not in STATE_DISKS
    }


def _drafted(draft: Draft | None, key: str, base: str) -> tuple[BlockSet, BlockSet] | None:
    """Returns a disk's suspects and its unsent blocks, if the target's draft has them for ``base``."""
    if draft is not None and draft.base == base and key in draft.suspects:
        with contextlib.suppress(ValueError):
            return BlockSet.unpack(draft.suspects[key]), BlockSet.unpack(draft.unsent.get(key, ""))
    return None


def _volume(point: PointInTime, key: str) -> VolumeId:
    volume = point.config.disks[key].volume
    assert volume is not None
    return volume


async def _all_data(disk: PointDisk) -> list[Extent]:
    return await asyncio.to_thread(_data_extents, disk, recorded=False)


async def _changes(point: PointInTime, base: str, ready: Ready, key: str) -> list[Extent] | None:
    """Returns a disk's dirty ranges, or ``None`` if the replica may need others too."""
    if _mode(ready, point.disks[key], base) is not Send.CHANGES:
        return None
    return await asyncio.to_thread(_data_extents, point.disks[key], recorded=True)


def bitmap_prefix(id: str) -> str:
    """Returns the name prefix of a job's dirty bitmaps: ``replication-100-0`` for the job ``100-0``."""
    return REPLICATION + id


def replicated(config: GuestConfig, storages: Storages) -> dict[str, GuestDisk]:
    """Returns the guest's disks that are replicated: its own local disks without ``replicate=0``."""
    return {key: disk for key, disk in _wanted(config, storages).items() if not is_foreign(config.vmid, disk)}


def _wanted(config: GuestConfig, storages: Storages) -> dict[str, GuestDisk]:
    disks = {}
    for key, disk in config.disks.items():
        if disk.volume is None or disk.is_cdrom or not disk.flag("replicate", True):
            continue
        if not storages.config().get(disk.volume.storage).shared:
            disks[key] = disk
    return disks


# Blocking functions, for threads


def size_of(disk: PointDisk) -> int:
    """Returns the size of a disk in bytes."""
    with disk.open() as source:
        return source.size


def _sizes(disks: Iterable[PointDisk]) -> dict[str, int]:
    return {disk.key: size_of(disk) for disk in disks}


def _data_extents(disk: PointDisk, *, recorded: bool) -> list[Extent]:
    with disk.open(recorded=recorded) as source:
        return [extent for extent in source.extents() if extent.data]


def _data_in(disk: PointDisk, blocks: BlockSet) -> BlockSet:
    with disk.open(recorded=False) as source:
        parts = (
            part for at, length in blocks.ranges(source.size) for part in source.extents(at, at + length)
        )
        return blocks_of(part for part in parts if part.data)
