"""Manages this node's replicas, which are copies of the disks of guests on other nodes.

Each replica has a record, which lists the replica's volumes and restore points. Every operation leaves the
replica in a consistent state, even if the node crashes in the middle of the operation.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Unreadable
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.keep.replicas import NO_HOLDS, Holds
from kvorum.core.reconciler import Signal
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.qemu.transport.serving import OpenVolumes
from kvorum.replication.records import carried
from kvorum.replication.records import replica as core
from kvorum.replication.records.indexes import Indexes, vmid_of
from kvorum.replication.records.replica import Labels, Point, Replica, aside_id
from kvorum.replication.records.retention import ONE_POINT, Retention
from kvorum.replication.transfer.messages import KEPT, NO_SNAPSHOTS, Change, Disk, Snapshots
from kvorum.replication.transfer.volumes import Volumes, name_suffix
from kvorum.storage.errors import NotADiskImage

GiveWay = Callable[[bool], Awaitable[None]]
"""Ends a reader: in any case if the argument is true, and otherwise if it is idle."""


class ReplicationError(KvorumError):
    """A guest could not be replicated. The message says why."""


class SessionLost(ReplicationError):
    """The target's storage no longer has the writes of a session."""


class Replicas:
    """Manages the replicas on this node, with one record for each job.

    Only one task at a time may change a job's record.
    """

    def __init__(self, volumes: Volumes, indexes: Indexes) -> None:
        self._volumes = volumes
        self.indexes = indexes
        indexes.on_renamed.append(self._note_rename)
        self._tidied: set[str] = set()
        """The jobs whose replicas are known to have no leftover volumes or snapshots."""
        self.changed = Signal()
        """Tells that a record was written or removed."""
        self._receiving: dict[str, Mapping[str, Disk]] = {}
        """The disks that are being received, by job."""
        self._wanted: dict[str, Mapping[str, Labels]] = {}
        """The snapshots that the latest run of each job has asked for."""
        self._changed_jobs: set[str] = set()
        """The jobs whose run has sent snapshots, which may have left a helping snapshot."""
        self._vanished: dict[str, set[str]] = {}
        """The volumes that ``find_vanished`` has missed, by job."""
        self._unchecked = set[str]()
        """The jobs whose storages did not answer ``watch``."""
        self._expired: dict[str, tuple[Point, ...]] = {}
        """Maps job ids to the expired restore points whose snapshots ``clean_up`` still has to remove."""
        self._yielding: list[tuple[str, GiveWay | None]] = []
        self._readers: Counter[tuple[str, str]] = Counter()
        """Maps (job id, restore point id) to the number of operations that are reading the restore point."""
        self._known = set[str]()
        """The volumes that this daemon has had at their newest restore point, and has not missed since."""
        self._warnings = defaultdict[str, list[str]](list)

    def read(self, job: str) -> Replica | None:
        """Returns the record of a job. Raises ``ReplicationError`` if it can't be read. This call blocks."""
        try:
            return self.indexes.replica(job)
        except Unreadable as error:
            raise ReplicationError(
                f"replication job {job} can't run until its record on the target is repaired or removed "
                f"(without the record, the next run copies everything): {error}"
            ) from error

    async def current(self, job: str) -> Replica | None:
        """Returns a job's replica record, or ``None``.

        Unlike ``read``, this does not block the event loop.
        """
        known = self.indexes.known(vmid_of(job)).records.replica(job)
        return known or await asyncio.to_thread(self.read, job)

    def _begun(self, job: str) -> Replica:
        """Returns a record that has just been read or written. Raises ``ReplicationError`` if it has gone."""
        if (replica := self.indexes.known(vmid_of(job)).records.replica(job)) is None:
            raise ReplicationError(f"replication job {job}: this node has no replica")
        return replica

    def all(self) -> list[Replica]:
        """Returns all records that can be read. This call blocks."""
        return [replica for each in self.indexes.all().values() for replica in each.records.replicas]

    def of(self, vmid: int) -> list[Replica]:
        """Like ``all``, for one guest."""
        return list(self.indexes.of(vmid).records.replicas)

    def existing(self) -> list[Replica]:
        """Like ``all``, but leaves out the volumes that ``find_vanished`` has missed. This call blocks."""
        return [
            core.without_volumes(replica, gone) if (gone := self._vanished.get(replica.job)) else replica
            for replica in self.all()
            if replica.job not in self._unchecked
        ]

    async def watch(self, job: str, deadline_s: float) -> None:
        """Like ``find_vanished``. While a storage can't tell, ``existing`` leaves the replica out."""
        try:
            async with asyncio.timeout(deadline_s):
                await self.find_vanished(job)
        except (KvorumError, TimeoutError):
            self._unchecked.add(job)
            self.changed.notify()

    async def find_vanished(self, job: str) -> set[str]:
        """Returns the volumes of a replica that no longer exist. Raises ``KvorumError``.

        The record keeps them until the next run, because they may come back with their file system.
        """
        replica = await self.current(job)
        volumes = {*(volume for volume, _ in replica.volumes.values()), *replica.kept} if replica else set()
        gone = {volume for volume in volumes if not await self._volumes.exists(volume)}
        if await self.current(job) != replica:
            return set()  # a volume may have been renamed meanwhile
        self._known -= gone
        if gone != self._vanished.get(job, set()) or job in self._unchecked:
            self._unchecked.discard(job)
            self._vanished[job] = gone
            self.changed.notify()
        return gone

    async def check(self, job: str) -> bool:
        """Take the restore points that the volumes lack out of the record. Returns whether it has changed.

        A run in progress can't be completed after a change. Raises ``KvorumError``.
        """
        if (replica := await self.current(job)) is None:
            return False
        recorded, gone = replica.before_loss or replica.points, await self.find_vanished(job)
        volumes = list({volume for point in recorded for volume in point.disks.values()} - gone)
        found = dict(zip(volumes, await asyncio.gather(*map(self._volumes.snapshots, volumes)), strict=True))
        if (after := core.with_found(replica, found)) == replica:
            return False
        self._receiving.pop(job, None)
        self._tidied.discard(job)
        self._known.difference_update(volumes)
        await self._write(after)
        return True

    def unknown(self, job: str) -> list[str]:
        """Returns the disks of a begun run that get only changes, although their volumes may have changed.

        While this daemon was not running, anything may have replaced a volume and left its snapshots.
        """
        replica = self._begun(job)
        return [
            key
            for key, disk in self._receiving[job].items()
            if replica.volumes[key][0] not in self._known
            and core.send_mode(replica, key, fresh=False, incremental=not disk.compares) is core.Send.CHANGES
        ]

    async def reset(self, job: str, keys: Iterable[str]) -> Replica:
        """Return the closed volumes of some disks to the newest restore point, and return the record.

        If a newer snapshot forbids that, the disk is compared instead. Raises ``KvorumError``.
        """
        replica = core.undrafted(_check_sealed(self._begun(job)))
        for key in keys:
            (volume, size), point = replica.volumes[key], replica.points[-1]
            await self._write(core.detoured(replica, key))
            if await self._volumes.can_roll_back(volume, point.snapshot):
                await self._discard_writes(volume, point.snapshot)
                await self._volumes.grow(volume, size)
                await self._write(replica)
                self._known.add(volume)
            replica = self._begun(job)
        return replica

    def is_receiving(self, job: str) -> bool:
        """Returns whether a run has begun, and has not ended."""
        return job in self._receiving

    async def reset_unknown(self, job: str) -> None:
        """Like ``reset`` of the ``unknown`` disks, without a run. Raises ``KvorumError``."""
        if (replica := await self.current(job)) is None or replica.session:
            return
        await self.take_owed(job)
        # The rollback of a qcow2 image costs nothing, unless another tool has written to it.
        known = {name for name in self._known if not name.endswith(".qcow2")}
        await self.reset(job, [key for key, (name, _) in replica.volumes.items() if name not in known])

    async def give_up(self, job: str) -> None:
        """End a run, and free the space of what runs have written since the newest restore point.

        The volumes must be closed. Raises ``KvorumError``.
        """
        if (replica := await self.current(job)) is None or self._receiving.pop(job, None) is None:
            return
        volumes = {key: entry for key, entry in replica.volumes.items() if entry[0] not in replica.unfinished}
        kept = tuple(filter(replica.snapshots.get, replica.kept))
        replica = msgspec.structs.replace(core.undrafted(replica), volumes=volumes, kept=kept, unfinished=())
        # The record may be on the full storage, so the volumes go first. A run replaces vanished ones.
        for volume in core.unneeded(replica):
            await self._free(replica, volume)
        await self._write(replica)
        await self._tidy(replica)
        disks = replica.newest.disks if replica.newest else {}
        await self.reset(job, [key for key, (volume, _) in volumes.items() if disks.get(key) == volume])

    async def is_ready(
        self, blank: Replica, disks: Mapping[str, Disk], snapshots: Snapshots = NO_SNAPSHOTS
    ) -> bool:
        """Returns whether a replica is ready. If so, its volumes can stay open: ``begin`` won't change them.

        A ready replica has one volume of the right size for each disk, and no clean-up is pending.

        ``blank`` is an empty replica record, which only identifies the job and its guest.
        """
        stored = await self.current(blank.job)
        if stored is None or blank.job not in self._tidied or not _is_same_guest(stored, blank):
            return False
        if stored.abandoned or stored.before_loss or await self.find_vanished(blank.job):
            return False
        if (
            stored.detoured
            or stored.draft
            or carried.pruned(stored, snapshots.wanted, disks) != stored
            or snapshots.lacking(stored)
            or self._moved(stored, disks)
        ):
            return False
        return {key: size for key, (_, size) in stored.volumes.items()} == _sizes(disks)

    def _moved(self, replica: Replica, disks: Mapping[str, Disk]) -> set[str]:
        """Returns the disks that have gone to another storage, to which their replicas can follow."""
        return {
            key
            for key in disks.keys() & replica.volumes.keys()
            if replica.volumes[key][0].partition(":")[0] != disks[key].storage
            and self._volumes.takes_replicas(disks[key].storage)
        }

    async def begin(
        self, blank: Replica, disks: Mapping[str, Disk], snapshots: Snapshots = NO_SNAPSHOTS
    ) -> tuple[Replica, set[str]]:
        """Prepare a replica's volumes on this node, so that a replication job can write to them.

        ``blank`` is an empty replica record, which only identifies the job and its guest. It is used as the
        initial record if there is no replica yet.

        Returns the replica's updated record, and the keys of the disks whose volumes are new and empty.
        Raises ``KvorumError``.
        """
        job, sizes = blank.job, _sizes(disks)
        stored = await self._own_record(blank)
        replica = blank if stored is None else await self._without_lost(stored)
        after = carried.pruned(replica, snapshots.wanted, disks)
        if after != replica:
            await self._write(replica := after)
            self._tidied.discard(job)
        if job not in self._tidied:
            replica = await self._tidy(replica)
        lacking = snapshots.lacking(replica)
        fresh = core.outdated(replica, sizes) | self._moved(replica, disks)
        for key, wanted in lacking.items():
            volume = replica.volumes[key][0]
            if VolumeId.parse(volume).storage != disks[key].storage:
                fresh.add(key)  # the disk has moved, and its former storage may not hold all its states
            # A last state keeps the snapshots that the guest has lost, whose names may be used again.
            elif wanted & await self._volumes.snapshots(volume):
                fresh.add(key)
        volumes = {key: entry for key, entry in replica.volumes.items() if key in disks and key not in fresh}
        for key in core.grown(replica, sizes) - fresh - lacking.keys():
            await self._volumes.grow(volumes[key][0], sizes[key])
            volumes[key] = (volumes[key][0], sizes[key])
        replica = msgspec.structs.replace(
            replica, guest=blank.guest, uuid=blank.uuid, source=blank.source, volumes=volumes,
            identity=blank.identity,
        )  # fmt: skip
        for key in fresh if replica.draft else ():
            replica = core.detoured(replica, key)
        if fresh:
            self._tidied.discard(job)  # if this is interrupted, the next run removes the new volumes
        for key in sorted(fresh):

            def reserve(volume: str) -> None:
                nonlocal replica
                replica = msgspec.structs.replace(replica, all_volumes=(*replica.all_volumes, volume))
                self._write_blocking(replica)

            volumes[key] = (
                await self._volumes.make(
                    blank.vmid, disks[key].storage, name_suffix(job, key), sizes[key], reserve
                ),
                sizes[key],
            )
        unfinished = (*replica.unfinished, *(volumes[key][0] for key in sorted(fresh)))
        replica = msgspec.structs.replace(replica, volumes=volumes, unfinished=unfinished)
        if replica != stored:
            await self._write(replica)  # the record must be on disk before the volumes get any data
        self._receiving[job], self._wanted[job] = disks, snapshots.wanted
        return replica, fresh

    async def _without_lost(self, replica: Replica) -> Replica:
        """Give up the volumes and restore points that are gone. Returns the record with measured volumes."""
        job, before, measured = replica.job, replica, {}
        gone = set(await self.find_vanished(job))
        for key, (volume, size) in replica.volumes.items():
            try:
                if volume not in gone:  # for the size 0, see ``forget_sizes``
                    measured[key] = (volume, size or await self._volumes.size(volume))
            except NotADiskImage:
                gone.add(volume)
        if lost := [point for point in replica.before_loss if point not in replica.points]:
            self._warnings[job].append(
                f"the job has lost {len(lost)} of its replicas, because the target's storage had "
                "older or other data; this run mends the replica, but check that storage"
            )
        replica = msgspec.structs.replace(replica, volumes=measured, before_loss=())
        replica = core.without_volumes(replica, gone) if gone else replica
        if replica != before:
            await self._write(replica, core.vanished(before, replica))
            self._tidied.discard(job)
        return replica

    async def _own_record(self, blank: Replica) -> Replica | None:
        """Returns the record on which a run may build. Any other replica of the job is set aside."""
        job, stored = blank.job, await self.current(blank.job)
        if stored is None or (_is_same_guest(stored, blank) and not (stored.abandoned and stored.points)):
            return stored
        if await self.set_aside(job):
            self._warnings[job].append(
                f"the target had replicas of another or earlier {stored.type.label(blank.vmid)}; they "
                f"are kept until you delete them, see '{stored.type.timeline(blank.vmid)}'"
            )
        else:
            await self.remove_unfinished(job)
        return None

    def take_warnings(self, job: str) -> tuple[str, ...]:
        """Returns what has happened to a replica since the last call, for the log of its job."""
        return tuple(self._warnings.pop(job, ()))

    async def change(self, job: str, change: Change) -> str:
        """Carry out a change of a closed volume, and return that volume. Raises ``KvorumError``."""
        stored, key = await self.current(job), change.key
        if stored is None or job not in self._receiving or key not in (*stored.volumes, KEPT):
            raise ReplicationError(f"replication job {job}: no transfer of {key} is in progress")
        replica = stored
        self._tidied.discard(job)

        def reserve(volume: str) -> None:
            nonlocal replica
            replica = msgspec.structs.replace(replica, all_volumes=(*replica.all_volumes, volume))
            self._write_blocking(replica)

        async def save(after: Replica) -> None:
            nonlocal replica
            if after != replica:
                await self._write(replica := after)

        if change.give_up:
            await save(
                msgspec.structs.replace(replica, kept=tuple(filter(replica.snapshots.get, replica.kept)))
            )
            await self._tidy(replica)
            return ""
        if (new := change.create) is not None:
            made = await self._volumes.make(
                replica.vmid, new.storage, name_suffix(job, KEPT), new.size, reserve, new.format
            )
            await save(msgspec.structs.replace(replica, kept=(*replica.kept, made)))
        volume = replica.kept[-1] if key == KEPT else replica.volumes[key][0]
        if change.detour and key != KEPT:
            await save(core.detoured(replica, key))
        labels = replica.snapshots.get(volume, {})
        if change.take:
            begun = core.with_labels(replica, volume, {**labels, **dict.fromkeys(change.labels, "")})
            await save(msgspec.structs.replace(begun, recent=tuple(sorted({*begun.recent, *change.labels}))))
            await self._volumes.snapshot(volume, change.take)
        await save(core.with_labels(replica, volume, {**labels, **change.labels}))
        if change.roll_back:
            await self._discard_writes(volume, change.roll_back)
        if change.size:
            if key != KEPT:  # first, because the next run must not take a larger volume for a smaller one
                volumes = {**replica.volumes, key: (volume, change.size)}
                await save(msgspec.structs.replace(replica, volumes=volumes))
            await self._volumes.grow(volume, change.size)
        self._changed_jobs.add(job)
        return volume

    def point(self, job: str, id: str) -> tuple[Replica, Point]:
        """Returns a job's replica record and the restore point ``id``. This call blocks.

        An empty ``id`` selects the newest restore point. Raises ``ReplicationError`` if the restore point
        does not exist.
        """
        replica = self.read(job)
        point = core.find_point(replica, id) if replica is not None else None
        if replica is None or point is None:
            label = f"replica '{id}'" if id else "complete replica"
            raise ReplicationError(f"replication job {job} has no {label}; see the guest's timeline")
        return replica, point

    @contextlib.contextmanager
    def holding(self, job: str, id: str, give_way: GiveWay | None = None) -> Iterator[None]:
        """Prevent a restore point from expiring while the context is open. ``release`` calls ``give_way``."""
        self._readers[job, id] += 1
        self._yielding.append((job, give_way))
        try:
            yield
        finally:
            self._yielding.remove((job, give_way))
            self._readers -= Counter([(job, id)])  # unlike '-= 1', this drops the key at zero

    async def release(self, job: str, *, is_urgent: bool = False) -> bool:
        """Ask a job's readers to give way, and return whether none is left."""
        for held, give_way in tuple(self._yielding):
            if held == job and give_way is not None:
                await give_way(is_urgent)
        return not self.is_held(job)

    def is_held(self, job: str) -> bool:
        """Returns whether a restore point of a job is being read."""
        return any(job_id == job for job_id, _ in self._readers)

    async def complete(
        self, job: str, point: Point, keep: Retention = ONE_POINT, open_volumes: OpenVolumes | None = None, *,
        defers: bool = False, is_short: bool = False, holds: Holds = NO_HOLDS, given_up: Permit = NOTHING,
    ) -> Replica:  # fmt: skip
        """Make a restore point from the current content of a job's replica.

        Restore points that are being read don't expire, or give way if space ``is_short``. If another process
        has some of the replica's volumes open for writing, their snapshots are taken through
        ``open_volumes``. With ``defers``, the volumes are flushed and closed: the point is then owed, and the
        next run cleans up. Raises ``KvorumError``.
        """
        replica = await self.current(job)
        if replica is None or job not in self._receiving:
            raise ReplicationError(f"replication job {job}: no transfer is in progress")
        held = [id for job_id, id in self._readers if job_id == job]
        ids = {key: disk.id for key, disk in self._receiving[job].items() if disk.id}
        stamps = {key: disk.stamp for key, disk in self._receiving[job].items() if disk.stamp is not None}
        point = msgspec.structs.replace(point, ids=ids, stamps=stamps, rescue=holds.rescued_at or 0.0)
        after, permit = core.completed(replica, point, keep, held, holds, given_up)
        if is_short:
            after, giving_way = core.thinned(after, keep, held, point.at)
            permit |= giving_way
        needed = carried.pruned(after, self._wanted[job], self._receiving[job]).kept
        after = msgspec.structs.replace(after, kept=needed)
        assert after.newest is not None
        name = after.newest.snapshot
        volumes = after.newest.disks
        opened = frozenset[str]() if open_volumes is None else open_volumes.keys & volumes.keys()
        self._tidied.discard(job)
        if defers:
            await self._write(after := msgspec.structs.replace(after, deferred=point.id), permit)
            self._receiving.pop(job, None)
            return after
        if open_volumes is not None and opened:
            await open_volumes.snapshot(opened, name)
        await _await_all(self._volumes.snapshot(volumes[key], name) for key in volumes.keys() - opened)
        await self._write(after, permit)
        self._known.update(volumes.values())
        self._receiving.pop(job, None)
        before = (
            *(each for each in replica.inherited if each.disks.items() <= volumes.items()),
            *replica.points,
        )
        self._expired[job] = tuple(old for old in before if core.find_point(after, old.id) is None)
        return after

    async def give_way(self, replica: Replica, keep: Retention) -> int:
        """Remove undo or middle points from closed volumes. Returns their number. Raises ``KvorumError``."""
        held = [id for job, id in self._readers if job == replica.job]
        after, permit = core.thinned(replica, keep, held, time.time(), is_full=True)
        if after != replica:
            self._tidied.discard(replica.job)
            await self._write(after, permit)
            await self._tidy(after)
        return len(replica.points) - len(after.points)

    async def renew(self, replica: Replica, disks: Mapping[str, Disk], snapshots: Snapshots) -> bool:
        """Write a record from ``renewed``, unless a run would have work to do. Raises ``KvorumError``."""
        is_known = all(volume in self._known for volume, _ in replica.volumes.values())
        if is_ready := is_known and await self.is_ready(replica, disks, snapshots):
            await self._write(replica)
        return is_ready

    async def clean_up(self, job: str, open_volumes: OpenVolumes | None = None) -> None:
        """Remove the snapshots and volumes that became obsolete when the last restore point was made.

        If this is interrupted, the next call of ``begin`` finishes the clean-up. Raises ``KvorumError``.
        """
        replica, expired = await self.current(job), self._expired.pop(job, None)
        if replica is None or expired is None:
            return
        opened = frozenset[str]() if open_volumes is None else open_volumes.keys & replica.volumes.keys()
        for old in expired:
            open_keys = {key for key in opened if old.disks.get(key) == replica.volumes[key][0]}
            permit = core.released(
                replica, (Thing.of_snapshot(each, old.snapshot) for each in old.disks.values())
            )
            if open_volumes is not None and open_keys:
                await open_volumes.delete_snapshot(
                    {key: old.disks[key] for key in open_keys}, old.snapshot, permit
                )
            closed_volumes = [volume for key, volume in old.disks.items() if key not in open_keys]
            await _await_all(
                self._volumes.delete_snapshot(volume, old.snapshot, permit) for volume in closed_volumes
            )
        if core.unneeded(replica) or job in self._changed_jobs:
            await self._tidy(replica)
            self._changed_jobs.discard(job)
        self._tidied.add(job)

    async def is_tidy(self, job: str) -> bool:
        """Returns whether a replica has no leftovers. A new daemon looks. The volumes may be open."""
        if job in self._tidied or (replica := await self.current(job)) is None or core.unneeded(replica):
            return job in self._tidied
        for volume in replica.all_volumes:
            if not all(replica.snapshots.get(volume, {}).values()):
                return False
            if volume not in replica.kept and core.orphaned_snapshots(
                replica, volume, await self._volumes.snapshots(volume)
            ):
                return False
        self._tidied.add(job)
        return True

    def note_untidy(self, job: str) -> None:
        """Note that a replica's volumes may get snapshots that its record never lists."""
        self._tidied.discard(job)

    async def set_session(self, job: str, session: str) -> None:
        """Record the session whose writes the volumes get. "" gives up what they have got."""
        if (replica := await self.current(job)) is not None and replica.session != session:
            await self._write(msgspec.structs.replace(replica, session=session))

    async def set_draft(self, job: str, draft: core.Draft) -> None:
        """Record how far the present run has got. Raises ``KvorumError``."""
        if (replica := await self.current(job)) is None or job not in self._receiving:
            raise ReplicationError(f"replication job {job}: no transfer is in progress")
        await self._write(msgspec.structs.replace(replica, draft=draft))

    async def drop_draft(self, job: str, *, unless: str = "") -> None:
        """End a replica's draft, unless its base is ``unless``. Raises ``KvorumError``."""
        if (replica := await self.current(job)) and replica.draft and replica.draft.base != unless:
            await self._write(core.undrafted(replica))

    async def seal(self, job: str, at: float) -> None:
        """Make a restore point of what an ended session has left in the closed volumes.

        Its snapshots are left to ``take_owed``. Raises ``KvorumError``, and can be repeated.
        """
        await self.take_owed(job)
        await self.check(job)
        replica = await self.current(job)
        assert replica is not None and replica.session
        base = replica.newest
        if base is None or replica.before_loss[-1:] not in ((), (base,)) or self._vanished.get(job):
            raise SessionLost("the target's storage has lost a volume, or has older data")
        self._receiving.pop(job, None)
        self._tidied.discard(job)
        for key, volume in base.disks.items():
            if key in STATE_DISKS:  # only runs write to it, and the last one may have been interrupted
                await self._roll_back(replica, volume, base)
        await self._write(core.sealed(replica, at), core.vanished(replica, replica))

    async def take_owed(self, job: str) -> None:
        """Take the snapshots of ``Replica.owed``. No process writes to them. Raises ``KvorumError``."""
        if (replica := await self.current(job)) is None or replica.owed is None:
            return
        point = replica.points[-1]
        for volume in point.disks.values():
            with contextlib.suppress(NotADiskImage):  # ``check`` then misses the snapshot
                if await self._volumes.exists(volume) and point.snapshot not in await self._volumes.snapshots(
                    volume
                ):
                    await self._volumes.snapshot(volume, point.snapshot)
        await self._write(msgspec.structs.replace(replica, deferred=""))

    async def tidy(self, job: str) -> None:
        """Remove the snapshots that a replica's record does not list. Raises ``KvorumError``."""
        if (replica := await self.current(job)) is not None:
            await self._tidy(replica)

    def register(self, replica: Replica, permit: Permit = NOTHING) -> None:
        """Write the record of a new replica whose volumes the caller provides.

        This call blocks. Raises ``KvorumError``.
        """
        self._receiving.pop(replica.job, None)  # a run that has begun knows other volumes
        self._tidied.discard(replica.job)
        self._write_blocking(replica, permit)

    async def set_lent(self, job: str, lent: bool) -> None:
        """Record whether a replica's volumes may have the names of the guest's disks."""
        if (replica := await self.current(job)) is not None and replica.lent != lent:
            await self._write(msgspec.structs.replace(replica, lent=lent))

    def _note_rename(self, old: VolumeId) -> None:
        self._known.discard(str(old))
        self.changed.notify()

    async def roll_back_volume(self, replica: Replica, volume: str, point: core.Point) -> None:
        """Roll a volume back to a restore point. Raises ``KvorumError``."""
        if replica.session or point != replica.owed:
            await self._roll_back(_check_sealed(replica), volume, point)

    async def _roll_back(self, replica: Replica, volume: str, point: core.Point) -> None:
        self._receiving.pop(replica.job, None)  # what a run has compared or sent is void
        await self.drop_draft(replica.job)
        # An interrupted run may have left a newer snapshot, and ZFS rolls back only to the newest one.
        for name in core.orphaned_snapshots(replica, volume, await self._volumes.snapshots(volume)):
            await self._delete_snapshot(replica, volume, name)
        labels = replica.snapshots.get(volume, {})
        if (newer := labels.keys() & replica.recent) and not self._volumes.rolls_back_freely(volume):
            stored = await self.current(replica.job) or replica
            stored = core.with_labels(stored, volume, {**labels, **dict.fromkeys(newer, "")})
            await self._write(stored)
            self._tidied.discard(replica.job)
            for name in sorted(newer):
                await self._delete_snapshot(stored, volume, name)
        await self._discard_writes(volume, point.snapshot)

    async def forget_sizes(self, job: str) -> None:
        """Set the volume sizes in a job's record to 0, because a rollback may shrink the volumes.

        The next run then measures the volumes.
        """
        replica = await self.current(job)
        if replica is not None:
            volumes = {key: (volume, 0) for key, (volume, _) in replica.volumes.items()}
            await self._write(msgspec.structs.replace(replica, volumes=volumes))

    async def abandon(self, job: str) -> None:
        """Record that a replica's guest and job are gone. Raises ``KvorumError``."""
        if (replica := await self.current(job)) is not None:
            await self._write(msgspec.structs.replace(replica, abandoned=True))

    async def set_aside(self, job: str, rest: Replica | None = None, permit: Permit = NOTHING) -> str:
        """Give a replica, or the ``rest`` of it, an unused job id, so that its job leaves it alone.

        Returns the new id, or "" if the job has no restore point here. Raises ``KvorumError``.
        """
        replica = rest or await self.current(job)
        if replica is None or not replica.points:
            return ""
        id = aside_id(replica.vmid, {each.job for each in await asyncio.to_thread(self.of, replica.vmid)})
        aside = msgspec.structs.replace(replica, job=id, abandoned=True)
        await durable.in_thread(
            self.indexes.edit,
            replica.vmid,
            lambda index: index.with_replica(aside).without_replica(job),
            permit,
        )
        self._tidied.discard(job)
        self.changed.notify()
        return id

    async def remove_point(self, replica: Replica, id: str, permit: Permit) -> None:
        """Remove one of a replica's several restore points. Raises ``KvorumError``."""
        self._receiving.pop(replica.job, None)  # a run in progress must begin again
        self._tidied.discard(replica.job)
        await self._write(after := core.without_point(replica, id), permit)
        await self._tidy(after)

    async def remove_unfinished(self, job: str) -> None:
        """Like ``remove``, for what a first run has begun. Refuses a replica with a restore point."""
        await self.remove(job, core.unfinished(await self.current(job)))

    async def remove(self, job: str, permit: Permit, *, keeping: Collection[str] = ()) -> None:
        """Remove a job's record, and its volumes. Those in ``keeping`` lose only the restore points.

        Raises ``KvorumError``. A failed call can be repeated.
        """
        if not await self.release(job):
            raise ReplicationError(f"replication job {job}: a replica is being read; try again later")
        replica = await self.current(job)
        if replica is not None:
            permit.check(*core.states(replica))  # some snapshots go before the record changes
            empty = msgspec.structs.replace(
                replica, points=(), before_loss=(), volumes={}, snapshots={}, kept=(), inherited=()
            )
            for volume, name in ((v, each.snapshot) for each in replica.points for v in each.disks.values()):
                with contextlib.suppress(KvorumError):  # a snapshot that stays only takes space
                    if volume in keeping and name in await self._volumes.snapshots(volume):
                        await self._delete_snapshot(empty, volume, name)
            # Empty the record first, so that no run can build on a half-removed replica.
            await self._write(empty, permit)
            for volume in replica.all_volumes:
                if volume not in keeping:
                    await self._free(empty, volume)
            for known in (self._receiving, self._wanted, self._vanished, self._expired):
                known.pop(job, None)
            self._tidied.discard(job)
            self._changed_jobs.discard(job)
            self._known.difference_update(replica.all_volumes)
            await durable.in_thread(
                self.indexes.edit, replica.vmid, lambda index: index.without_replica(job), NOTHING
            )
            self.changed.notify()

    async def _tidy(self, replica: Replica) -> Replica:
        """Remove the volumes and snapshots that a replica no longer needs.

        ``replica`` is the replica's record, and the result is its updated version. If a removal fails, the
        next call tries again.
        """
        before, unneeded = replica, core.unneeded(replica)
        for volume in replica.all_volumes:
            labels = replica.snapshots.get(volume, {})
            if volume in unneeded:
                await self._free(replica, volume)
                replica = core.with_labels(replica, volume, {})
            elif volume not in replica.kept or (labels and not carried.is_memory(labels)):
                unwanted = [name for name, label in labels.items() if not label]
                found = await self._volumes.snapshots(volume)
                for name in (*core.orphaned_snapshots(replica, volume, found), *found.intersection(unwanted)):
                    await self._delete_snapshot(replica, volume, name)
                replica = core.with_labels(
                    replica, volume, {name: each for name, each in labels.items() if each}
                )
        remaining = tuple(volume for volume in replica.all_volumes if volume not in unneeded)
        replica = msgspec.structs.replace(replica, all_volumes=remaining)
        if replica != before:
            await self._write(replica)
        self._tidied.add(replica.job)
        return replica

    async def _free(self, replica: Replica, volume: str) -> None:
        await self._volumes.free(volume, replica.job, core.released(replica, [Thing.of_volume(volume)]))

    async def _delete_snapshot(self, replica: Replica, volume: str, name: str) -> None:
        permit = core.released(replica, [Thing.of_snapshot(volume, name)])
        await self._volumes.delete_snapshot(volume, name, permit)

    async def _discard_writes(self, volume: str, snapshot: str) -> None:
        """Give up what runs have written since a snapshot. The states of a replica are in its snapshots."""
        await self._volumes.roll_back(volume, snapshot, rules.scratch([Thing.of_content(volume)]))

    async def _write(self, replica: Replica, permit: Permit = NOTHING) -> None:
        await durable.in_thread(self._write_blocking, replica, permit)
        self.changed.notify()

    def _write_blocking(self, replica: Replica, permit: Permit = NOTHING) -> None:
        self.indexes.edit(replica.vmid, lambda index: index.with_replica(replica), permit)


def _check_sealed(replica: Replica) -> Replica:
    if replica.session or replica.owed:
        raise ReplicationError(
            f"the replica of job {replica.job} has newer data than its last run, and no snapshot could "
            "be taken of it; check the space and the state of its storage"
        )
    return replica


def _sizes(disks: Mapping[str, Disk]) -> dict[str, int]:
    return {key: disk.size for key, disk in disks.items()}


def _is_same_guest(stored: Replica, blank: Replica) -> bool:
    return stored.vmid == blank.vmid and core.same_guest(stored, blank)


async def _await_all(awaitables: Iterable[Awaitable[None]]) -> None:
    """Await all of ``awaitables`` concurrently, even if one fails. Then raise the first error, if any."""
    results = await asyncio.gather(*awaitables, return_exceptions=True)
    if error := next((result for result in results if result is not None), None):
        raise error
