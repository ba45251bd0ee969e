"""Turns the disks that a guest leaves behind in a migration into its new replica.

The old disks hold the guest's exact state at the moment of the move. So they get a restore point at once, and
the guest can fail back before the job has run in its new direction.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping

import msgspec

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.guests import GuestConfig
from kvorum.guests.migration.copies import Copy, Departure
from kvorum.guests.snapshots import tree
from kvorum.replication.transfer import carried
from kvorum.replication.transfer.contents import identity, uuid_of
from kvorum.replication.transfer.replica import PREFIX, Labels, Point, Replica
from kvorum.replication.transfer.replicas import Disk, Replicas, Snapshots
from kvorum.replication.transfer.source import replicated
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages, convert


async def keep_as_replica(receiver: Receiver, storages: Storages, copy: Copy, left: Departure) -> set[str]:
    """Make the replica, and return the guest's snapshots that have become its earlier restore points.

    A disk that can have snapshots is renamed, and any other disk is copied. Raises ``KvorumError``.
    """
    config, replicas, job = left.config, receiver.replicas, copy.job
    old = {key: disk.volume for key, disk in replicated(config, storages).items() if disk.volume is not None}
    sizes = {key: await storages.of(volume).size(volume) for key, volume in old.items()}
    reused = {
        key: (str(volume), sizes[key]) for key, volume in old.items() if _has_snapshots(storages, volume)
    }
    blank = Replica(
        job=job, vmid=config.vmid, guest=identity(config), uuid=uuid_of(config), source=left.target,
        identity=receiver.identity(config.vmid),
    )  # fmt: skip
    disks = {
        key: Disk(key=key, size=sizes[key], storage=volume.storage, id=copy.ids.get(key, ""))
        for key, volume in old.items()
    }
    shared = {entry.id for entry in storages.config().entries if entry.shared}
    wanted = carried.wanted(config, shared, old)
    held = await _held(
        storages, wanted, old, {volume for volume, _ in reused.values()}, tree.snapshots(config)
    )
    async with receiver.adopting(job, blank.vmid, blank.guest, blank.uuid, reused, held):
        earlier = await _add_earlier_points(replicas, job, config)
        replica, fresh = await replicas.begin(blank, disks, Snapshots(wanted=wanted))
        for key in sorted(fresh):
            async with (
                storages.volumes.open(old[key], "a replication") as source,
                storages.volumes.writing(VolumeId.parse(replica.volumes[key][0]), "a replication") as target,
            ):
                await convert(source.path, source.format, target.as_target())
        point = Point(id=secrets.token_hex(8), at=left.at, disks={}, config=left.moved_text)
        await replicas.complete(job, point, keep=len(earlier) + 1)
        await replicas.clean_up(job)
    return {point.snapshot for point in earlier}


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
    names = {*filter(lambda name: not tree.is_restore_point(name), listed)}
    for key in {*disks, *wanted} if names else ():
        volume, labels = disks.get(key) or VolumeId.parse(key), wanted.get(key, {})
        if (key in disks and str(volume) not in reused) or not await storages.of(volume).exists(volume):
            continue
        found = labels.keys() if carried.is_memory(labels) else await storages.of(volume).snapshots(volume)
        held[str(volume)] = {name: labels.get(name, "") for name in sorted(names) if name in found}
    return held


def _has_snapshots(storages: Storages, volume: VolumeId) -> bool:
    kind = storages.of(volume)
    return kind.format(volume) in kind.capabilities.snapshots


async def _add_earlier_points(replicas: Replicas, job: str, config: GuestConfig) -> tuple[Point, ...]:
    """Record the restore points that the guest has had as snapshots since a failover, and return them."""
    replica = await replicas.current(job)
    assert replica is not None
    renamed = {config.disks[key].file: volume for key, (volume, _) in replica.volumes.items()}
    snapshots = _oldest_first(tree.restore_points(config))
    points = tuple(
        _point(snapshot, renamed)
        for snapshot in snapshots
        if snapshot.disks and all(disk.file in renamed for disk in snapshot.disks.values())
    )
    if points:
        await durable.in_thread(replicas.register, msgspec.structs.replace(replica, points=points))
    return points


def _oldest_first(snapshots: Mapping[str, tree.Snapshot]) -> list[tree.Snapshot]:
    """Sorts snapshots by their times. Within one second, a parent comes before its child."""

    def age(snapshot: tree.Snapshot) -> tuple[int, int]:
        ancestors, parent = 0, snapshot.parent
        while parent in snapshots and ancestors < len(snapshots):
            ancestors, parent = ancestors + 1, snapshots[parent].parent
        return snapshot.taken_at, ancestors

    return sorted(snapshots.values(), key=age)


def _point(snapshot: tree.Snapshot, renamed: Mapping[str, str]) -> Point:
    settings = {key: value for key, value in snapshot.settings.items() if key not in ("parent", "snaptime")}
    return Point(
        id=snapshot.name.removeprefix(PREFIX),
        at=snapshot.taken_at,
        disks={key: renamed[disk.file] for key, disk in snapshot.disks.items()},
        config="".join(f"{key}: {value}\n" for key, value in settings.items()),
    )
