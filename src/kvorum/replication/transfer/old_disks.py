"""Turns the disks that a guest leaves behind in a migration into its new replica.

The old disks hold the guest's exact state at the moment of the move. So they get a restore point at once, and
the guest can fail back before the job has run in its new direction.

The old disks may be the guest's last copy, and a replica's clean-up removes each volume without a restore
point. So the replica's record lists the disks only together with their restore points. The disks still have
their own names then, and are renamed last.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence

import msgspec

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.operations.snapshots.states import copy_snapshots, open_state
from kvorum.guests.operations.volumes.unfinished import Departure
from kvorum.replication.records import carried, primary
from kvorum.replication.records.contents import identity, read_shared_storages, uuid_of
from kvorum.replication.records.replica import NO_JOB, PREFIX, Labels, Point, Replica, aside_id
from kvorum.replication.transfer.storages import StorageVolumes, conversion_needs
from kvorum.replication.transfer.target import Receiver
from kvorum.replication.transfer.volumes import name_suffix
from kvorum.storage import Storages
from kvorum.storage.images.operations import convert
from kvorum.storage.roles.snapshots import Snapshots
from kvorum.store import Store

_USER = "a replication"


async def keep_as_replica(
    receiver: Receiver, storages: Storages, store: Store, config: GuestConfig, target: str, left: Departure
) -> bool:
    """Make the replica of a guest that had ``config`` here. Raises ``KvorumError``, and can be repeated.

    Returns ``False`` if the job has another complete replica here.
    """
    replicas, job = receiver.replicas, left.job
    async with receiver.closed(job, serving=True):
        for made in await asyncio.to_thread(replicas.all):
            if any(point.id == left.point for point in made.points):  # it may have been set aside since
                await receiver.names.take_back(job)
                return True
    async with receiver.exclusive(job):
        stored = await replicas.current(job)
        if stored is not None and stored.points and (stored.abandoned or receiver.is_earlier(stored)):
            await replicas.set_aside(job)
            stored = None
        if stored is None or not stored.points:
            await replicas.remove_unfinished(job)  # what an interrupted call or a first run has begun
            await NewReplica(receiver, storages, store, job, config, target, left.identity).make(left, {})
        else:
            return False
        await receiver.names.take_back(job)
        return True


async def keep_points(
    receiver: Receiver, storages: Storages, store: Store, config: GuestConfig, target: str, left: Departure
) -> None:
    """Make a replica without a job of the restore points in a guest's old disks (see ``stray_points``).

    Raises ``KvorumError``, and can be repeated.
    """
    found = [each for each in await asyncio.to_thread(receiver.replicas.of, config.vmid) if each.points]
    made = (each.job for each in found if any(point.snapshot in left.earlier for point in each.points))
    job = (done := next(made, "")) or aside_id(config.vmid, {each.job for each in found})
    async with receiver.exclusive(job):
        if not done:
            await receiver.replicas.remove_unfinished(job)  # what an interrupted call has begun
            await NewReplica(receiver, storages, store, job, config, target, left.identity).make_aside(left)
        await receiver.names.take_back(job)


class NewReplica:
    """A replica that is being made. A disk that can have snapshots is used, and any other disk is copied."""

    def __init__(
        self, receiver: Receiver, storages: Storages, store: Store, job: str, config: GuestConfig,
        target: str, token: str,
    ) -> None:  # fmt: skip
        """The guest had ``config`` here, and moves to ``target``. ``token`` is its ``Replica.identity``."""
        self._replicas, self._storages, self._config = receiver.replicas, storages, config
        self._volumes, self._shared = StorageVolumes(storages, store), read_shared_storages(store)
        self._store = store
        self._record = Replica(
            job=job, vmid=config.vmid, guest=identity(config, token), uuid=uuid_of(config),
            source=target, identity=token,
        )  # fmt: skip

    async def begin(self) -> None:
        """Write an empty record, so that ``CopyKeeper`` cleans up if the guest stays."""
        await durable.in_thread(self._replicas.register, self._record)

    async def empty_copy(self, key: str, volume: VolumeId, size: int) -> str:
        """Returns a new volume for a copy of ``volume``, which the caller fills."""
        needs = await conversion_needs(self._storages, volume, size, replaces=True)
        async with self._storages.space.reserve(needs):
            return str(await self._allocate(key, volume, size))

    async def make(self, left: Departure, copies: Mapping[str, str], deferred: Collection[str] = ()) -> None:
        """Take the restore point, and write the record. ``copies`` has the results of ``empty_copy``.

        The snapshots of the disks ``deferred`` stay as they are, for ``SessionHost.settle``.
        """
        config = self._config
        old = {key: VolumeId.parse(config.disks[key].file) for key in left.ids}
        earlier, name = [tree.snapshot(config, each) for each in left.earlier], PREFIX + left.point
        reused = {str(volume) for volume in old.values() if has_snapshots(self._storages, volume)}
        new = {key: str(volume) for key, volume in old.items() if str(volume) in reused} | {**copies}
        for key, volume in old.items():
            new[key] = new.get(key) or await self._converted(key, volume, _inside(earlier, volume))
            if key in deferred:
                continue
            found = await self._volumes.snapshots(new[key])
            for unwanted in found.intersection(tree.restore_points(config)).difference(left.earlier):
                # The migration has dropped these restore points from the guest's configuration.
                permit = rules.recorded([Thing.of_snapshot(new[key], unwanted)])
                await self._volumes.delete_snapshot(new[key], unwanted, permit)
            if name not in found:
                await self._volumes.snapshot(new[key], name)
        wanted = carried.wanted(config, self._shared, old)
        listed = tree.snapshots(config).keys() - tree.restore_points(config).keys()
        held = await _held(self._storages, wanted, old, reused, listed)
        renamed = {str(volume): new[key] for key, volume in old.items()}
        renamed |= await self._former(earlier, renamed)
        ids = {key: id for key, id in left.ids.items() if id}
        state = primary.history(self._store, config.vmid).beginning(left.point)
        last = Point(
            id=left.point,
            at=left.at,
            disks=new,
            config=left.moved_text,
            ids=ids,
            extra=left.extra,
            state=state,
        )
        replica = msgspec.structs.replace(
            self._record,
            volumes={key: (volume, await self._volumes.size(volume)) for key, volume in new.items()},
            all_volumes=tuple(dict.fromkeys((*renamed.values(), *held))),
            points=(*(point_of(each, renamed, self._record.job) for each in earlier), last),
            snapshots={volume: labels for volume, labels in held.items() if labels},
            kept=tuple(volume for volume in held if volume not in reused),
            lent=True,
            session=left.session,
            deferred=left.point if deferred else "",
        )
        await durable.in_thread(self._replicas.register, replica)
        self._replicas.changed.notify()

    async def make_aside(self, left: Departure) -> None:
        """Write a record that has only the earlier restore points, and that no job updates."""
        earlier = [tree.snapshot(self._config, each) for each in left.earlier]
        renamed = await self._former(earlier, ())
        points = tuple(point_of(each, renamed, "") for each in earlier)
        replica = msgspec.structs.replace(
            self._record,
            volumes={key: (volume, 0) for key, volume in points[-1].disks.items()},
            all_volumes=tuple(renamed.values()),
            points=points,
            source=self._store.node,
            lent=True,
            abandoned=True,
        )
        await durable.in_thread(self._replicas.register, replica)
        self._replicas.changed.notify()

    async def _former(self, points: Sequence[tree.Snapshot], present: Collection[str]) -> dict[str, str]:
        """Returns the replica's volume for each disk that only these restore points have."""
        keys = {disk.file: key for point in points for key, disk in point.disks.items()}
        former = {}
        for name in sorted(keys.keys() - present):
            volume = VolumeId.parse(name)
            if has_snapshots(self._storages, volume):
                former[name] = name
            else:
                former[name] = await self._converted(keys[name], volume, _inside(points, volume))
        return former

    async def _allocate(self, key: str, volume: VolumeId, size: int) -> VolumeId:
        def reserve(name: str) -> None:
            self._record = msgspec.structs.replace(
                self._record, all_volumes=(*self._record.all_volumes, name)
            )
            self._replicas.register(self._record)

        suffix = name_suffix(self._record.job, key)
        return VolumeId.parse(
            await self._volumes.make(self._record.vmid, volume.storage, suffix, size, reserve)
        )

    async def _converted(self, key: str, volume: VolumeId, snapshots: Sequence[str]) -> str:
        """Returns a copy of a volume in a format with snapshots. Only a small volume has ``snapshots``."""
        size = await self._volumes.size(str(volume))
        for name in snapshots:  # swtpm truncates its file, so an earlier state may be larger
            async with open_state(self._storages, volume, name, _USER) as state:
                size = max(size, await state.size())
        needs = await conversion_needs(self._storages, volume, size, replaces=True)
        async with self._storages.space.reserve(needs) as room:
            copy = await self._allocate(key, volume, size)
            await copy_snapshots(self._storages, [(volume, name) for name in snapshots], copy, _USER)
            async with (
                self._storages.volumes.open(volume, _USER, None) as source,
                self._storages.volumes.writing(copy, _USER) as target,
            ):
                await room.guard(convert(source.path, source.format, target.as_target()))
        return str(copy)


def _inside(points: Sequence[tree.Snapshot], volume: VolumeId) -> list[str]:
    """Returns the names of the restore points that have a state of a volume."""
    return [each.name for each in points if str(volume) in (disk.file for disk in each.disks.values())]


async def _held(
    storages: Storages,
    wanted: Mapping[str, Labels],
    disks: Mapping[str, VolumeId],
    reused: Collection[str],
    listed: Collection[str],
) -> dict[str, Labels]:
    """Returns the guest's snapshots on the volumes that the replica takes over.

    A snapshot in ``listed`` that is not wanted gets an empty label, so that it is deleted.
    """
    held: dict[str, Labels] = {}
    for key in {*disks, *wanted} if listed else ():
        volume, labels = disks.get(key) or VolumeId.parse(key), wanted.get(key, {})
        if (key in disks and str(volume) not in reused) or not await storages.of(volume).exists(volume):
            continue
        found = (
            labels.keys()
            if carried.is_memory(labels)
            else await Snapshots.of(storages.of(volume)).snapshots(volume)
        )
        held[str(volume)] = {name: labels.get(name, "") for name in sorted(listed) if name in found}
    return held


def has_snapshots(storages: Storages, volume: VolumeId) -> bool:
    """Returns whether a volume can have restore points."""
    kind = storages.of(volume)
    return kind.format(volume) in kind.capabilities.snapshots


def point_of(snapshot: tree.Snapshot, renamed: Mapping[str, str], job: str) -> Point:
    """Returns a restore point in a guest's disks as one of the replica ``job``, with ``renamed`` volumes."""
    made_by = tree.point_job(snapshot) or NO_JOB
    omitted = ("parent", "snaptime", tree.IDS)
    settings = {key: value for key, value in snapshot.settings.items() if key not in omitted}
    return Point(
        id=snapshot.name.removeprefix(PREFIX),
        at=snapshot.taken_at,
        disks={key: renamed[disk.file] for key, disk in snapshot.disks.items() if disk.file in renamed},
        config="".join(f"{key}: {value}\n" for key, value in settings.items()),
        ids=snapshot.ids,
        job="" if made_by == job else made_by,
    )
