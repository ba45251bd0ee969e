"""Passes the history in a failed primary's old volumes to the replica that reuses them (see ``last_state``).

The history is the guest's restore points and snapshots. They may also lie in volumes that the replica has no
use for otherwise: in a detached disk, or in the disks from before a restore.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit, is_foreign
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.operations.snapshots.states import open_state
from kvorum.guests.operations.volumes.copying import fill
from kvorum.replication.records import carried, failover
from kvorum.replication.records.contents import identity
from kvorum.replication.records.index import LastState
from kvorum.replication.records.indexes import LastStateClaims
from kvorum.replication.records.primary import FailoverClaims
from kvorum.replication.records.record import Failover
from kvorum.replication.records.replica import NO_JOB, PREFIX, Labels, Point, Replica
from kvorum.replication.records.retention import oldest_first
from kvorum.replication.transfer.messages import KEPT
from kvorum.replication.transfer.old_disks import has_snapshots, point_of
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.storages import conversion_needs, snapshot_format
from kvorum.replication.transfer.volumes import name_suffix
from kvorum.storage import StorageError, Storages
from kvorum.storage.errors import NotADiskImage, NoVolume, UnreadableImage
from kvorum.storage.images.inspection import inspect
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.snapshots import Snapshots

_USER = "a replication"


def volumes_of(config: GuestConfig, record: Failover, shared: Collection[str]) -> dict[str, bool]:
    """Returns a guest's local volumes that had restore points, or only snapshots that it has kept.

    The value says whether a volume has other data too. ``config`` is from before the failover.
    """
    points, with_points, is_unique = tree.restore_points(config), set[str](), dict[str, bool]()
    for ref in volume_references(config):
        name, labels = ref.disk.file, record.kept_snapshots.get(ref.disk.file, {})
        is_own = ref.is_owned and not is_cloudinit(ref.disk) and not is_foreign(config.vmid, ref.disk)
        if is_own and ref.volume.storage not in shared and ref.key != carried.MEMORY:
            with_points |= {name} if ref.snapshot in points else set()
            is_history = ref.snapshot in points or ref.snapshot in labels
            is_unique[name] = is_unique.get(name, False) or not is_history
    return {name: unique for name, unique in is_unique.items() if name in with_points or not unique}


def points_left(config: GuestConfig, record: Failover, volumes: Collection[str]) -> tuple[Point, ...]:
    """Returns the restore points that a guest had in these volumes when it failed over."""
    # The failover does not list them all, because its node may have slept through a migration.
    kept = {name for labels in record.kept_snapshots.values() for name in labels}
    snapshots = (each for each in oldest_first(tree.restore_points(config)) if each.name not in kept)
    points = (point_of(each, {name: name for name in volumes}, record.job) for each in snapshots)
    return tuple(each for each in points if each.disks)


async def existing(storages: Storages, points: Iterable[Point]) -> tuple[Point, ...]:
    """Returns the restore points with those disks that have their snapshots, or whose storage can't tell."""
    found, kept = dict[str, Collection[str]](), []
    for point in points:
        for name in {*point.disks.values()} - found.keys():
            with contextlib.suppress(StorageError):
                is_there = await exists(storages, volume := VolumeId.parse(name))
                found[name] = await Snapshots.of(storages.of(volume)).snapshots(volume) if is_there else ()
        disks = {k: v for k, v in point.disks.items() if v not in found or point.snapshot in found[v]}
        kept += [replace(point, disks=disks)] if disks else []
    return tuple(kept)


def blank(state: LastState, job: str) -> Replica:
    """Returns an empty replica of a last state's guest."""
    guest = identity(parse_config(state.vmid, state.config), state.identity)
    return Replica(job=job, vmid=state.vmid, guest=guest, uuid=state.uuid, identity=state.identity)


async def reusable_disks(
    storages: Storages, record: Failover, sizes: Mapping[str, int]
) -> list[tuple[str, VolumeId, VolumeId]]:
    """Returns the disks that a VM left on this node at a failover, and that its new replica can reuse.

    ``sizes`` maps each disk's key, such as ``scsi0``, to the size that the replica needs. A disk is
    reusable only if it exists undamaged, has that size and can be renamed. Each entry of the result has
    three parts: the key, its original volume id, and the volume id that it gets in the replica.
    """
    disks, number = [], record.job.partition("-")[2]
    suffix = failover.fingerprint(record)
    for key, name in record.volumes.items():
        old = VolumeId.parse(name)
        kind = storages.of(old)
        try:
            new = Allocation.of(kind).reassigned_name(old, record.vmid, f"{PREFIX}{number}-{key}-{suffix}")
        except StorageError:
            continue  # a volume that can't be renamed is not reused
        if await is_damaged(storages, old):
            continue
        current = old if await exists(storages, old) else new
        if key in sizes and await exists(storages, current) and await kind.size(current) == sizes[key]:
            disks.append((key, old, new))
    return disks


async def is_damaged(storages: Storages, volume: VolumeId) -> bool:
    """Returns whether a qcow2 image can't be used."""
    kind = storages.of(volume)
    if kind.format(volume) != "qcow2" or not await kind.exists(volume):
        return False
    try:
        async with storages.volumes.open(volume, _USER, None) as opened:
            return (await inspect(opened.path, opened.format)).is_corrupt
    except (NotADiskImage, UnreadableImage):
        return True


async def exists(storages: Storages, volume: VolumeId) -> bool:
    """Returns whether a volume exists, and is a disk image."""
    try:
        await storages.of(volume).size(volume)
    except (NoVolume, NotADiskImage):
        return False
    return True


class OldHistory:
    """Collects the volumes of one new replica. The caller registers the result of ``replica``."""

    def __init__(
        self, storages: Storages, replicas: Replicas, blank: Replica, record: Failover | None
    ) -> None:
        """With the failover's ``record``, the replica also gets the guest's snapshots."""
        self._storages, self._replicas, self._blank, self._record = storages, replicas, blank, record
        self._labels = dict[str, Labels]()
        self._copies = list[str]()
        self.holders = dict[str, str]()
        """For each old volume, by its present name: the replica's volume that has its restore points."""
        self.taken = list[str]()
        """The old volumes that the replica gets for their history alone. They still have their names."""

    async def reuse(self, old: VolumeId, new: VolumeId) -> None:
        """Note that a disk's volume has become the replica's under a new name."""
        self.holders[str(new)] = str(new)
        await self._note_labels(old, new)

    async def copy(self, old: VolumeId, suffix: str, size: int, points: Sequence[Point]) -> str:
        """Copy a raw disk to a new volume with snapshots, and return that. It gets the points that fit."""
        kind, vmid = self._storages.of(old), self._blank.vmid
        snapshots = [name for name, needed in (await self._sizes(old, points)).items() if needed <= size]

        def on_reserve(volume: VolumeId | None) -> None:
            made = (*self._copies, *([str(volume)] if volume is not None else []))
            self._replicas.register(replace(self._blank, all_volumes=made))

        needs = await conversion_needs(self._storages, old, size, replaces=False)
        async with self._storages.space.reserve(needs) as room:
            made = await Allocation.of(kind).allocate(
                vmid, size, snapshot_format(kind), f"vm-{vmid}-{suffix}", on_reserve, kind.entry.disk_content
            )
            await room.guard(fill(self._storages, old, made, _USER, snapshots=snapshots))
        self._copies.append(str(made))
        self.holders[str(old)] = str(made)
        return str(made)

    async def can_take(self, volume: VolumeId, *, is_last_chance: bool) -> bool:
        """Returns whether a volume is sound, and only the failover keeps it. A guest may have got it.

        If its storage can't tell, the last state keeps the history, and a run goes on without it. Raises
        ``StorageError`` instead if that last state is being deleted (``is_last_chance``).
        """
        try:
            if await is_damaged(self._storages, volume) or not await exists(self._storages, volume):
                return False
        except StorageError:
            if is_last_chance:
                raise
            return False
        claims = (await self._storages.volumes.claims([volume]))[volume]
        return all(each.type in (LastStateClaims.label, FailoverClaims.label) for each in claims)

    async def take(self, volume: VolumeId, points: Sequence[Point], *, is_kept_whole: bool) -> None:
        """Take the history in a volume that is none of the replica's disks."""
        if has_snapshots(self._storages, volume):
            self.holders[str(volume)] = str(volume)
        elif sizes := await self._sizes(volume, points):
            size = max(await self._storages.of(volume).size(volume), *sizes.values())
            await self.copy(volume, name_suffix(self._blank.job, KEPT), size, points)
        if not is_kept_whole:
            await self._note_labels(volume, volume)
            if self.holders.get(str(volume)) == str(volume) or str(volume) in self._labels:
                self.taken.append(str(volume))

    async def replica(self, volumes: Mapping[str, tuple[str, int]], points: Iterable[Point]) -> Replica:
        """Returns the record of the replica with these disks. It also gets the snapshots' saved memory."""
        memory = await self._reuse_memory()
        return replace(
            self._blank,
            volumes=volumes,
            all_volumes=tuple(dict.fromkeys((*self.holders.values(), *self.taken, *memory))),
            kept=(*memory, *filter(self._labels.get, self.taken)),
            snapshots=memory | self._labels,
            inherited=await existing(self._storages, map(self._in_replica, points)),
            lent=bool(self.taken),
        )

    async def aside(self, state: LastState, node: str) -> Replica:
        """Returns the record of a replica on ``node`` that has only the points, and that no job updates."""
        replica = await self.replica({}, state.points)
        points = tuple(replace(each, job=each.job or state.job or NO_JOB) for each in replica.inherited)
        volumes = {key: (name, 0) for each in points[-1:] for key, name in each.disks.items()}
        return replace(replica, volumes=volumes, points=points, inherited=(), source=node, abandoned=True)

    async def _note_labels(self, old: VolumeId, new: VolumeId) -> None:
        if self._record is not None and (labels := self._record.kept_snapshots.get(str(old))):
            found = await Snapshots.of(self._storages.of(new)).snapshots(new)
            self._labels[str(new)] = {name: label for name, label in labels.items() if name in found}

    async def _sizes(self, volume: VolumeId, points: Sequence[Point]) -> dict[str, int]:
        """Returns the size of each restore point of a raw EFI disk or TPM. swtpm truncates its file."""
        found = {}
        for point in (each for each in points if str(volume) in each.disks.values()):
            with contextlib.suppress(StorageError, GuestError):  # the point then lacks this disk
                async with open_state(self._storages, volume, point.snapshot, _USER) as state:
                    found[point.snapshot] = await state.size()
        return found

    def _in_replica(self, point: Point) -> Point:
        disks = {key: self.holders[name] for key, name in point.disks.items() if name in self.holders}
        return replace(point, disks=disks)

    async def _reuse_memory(self) -> dict[str, Labels]:
        """Rename the saved memory of a VM's kept snapshots for the replica. Skips completed steps."""
        if (record := self._record) is None:
            return {}
        reused, stem = {}, f"{PREFIX}{record.job.partition('-')[2]}-{KEPT}"
        for number, (name, labels) in enumerate(sorted(record.kept_snapshots.items())):
            old, rest = VolumeId.parse(name), f"{stem}{number}-{failover.fingerprint(record)}"
            with contextlib.suppress(StorageError):  # the memory is then sent again
                kind = self._storages.of(old)
                if carried.is_memory(labels) and await kind.exists(old):
                    await self._storages.volumes.rename(old, record.vmid, rest)
                if await kind.exists(new := Allocation.of(kind).reassigned_name(old, record.vmid, rest)):
                    reused[str(new)] = labels
        return reused
