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
from kvorum.guests import snapshot_tree as tree
from kvorum.guests.config import GuestConfig
from kvorum.guests.config.drives import is_cloudinit, is_foreign
from kvorum.guests.config.references import volume_references
from kvorum.operations.snapshots.states import open_state
from kvorum.operations.volumes.copying import fill
from kvorum.replication.records import carried, failover
from kvorum.replication.records.indexes import LastStateClaims
from kvorum.replication.records.primary import FailoverClaims
from kvorum.replication.records.record import Failover
from kvorum.replication.records.replica import PREFIX, Labels, Point, Replica
from kvorum.replication.records.retention import oldest_first
from kvorum.replication.transfer.messages import KEPT
from kvorum.replication.transfer.old_disks import has_snapshots, point_of
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.storages import conversion_needs, snapshot_format
from kvorum.replication.transfer.volumes import name_suffix
from kvorum.storage import StorageError, Storages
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


class OldHistory:
    """Collects the volumes of one new replica. The caller registers the result of ``replica``."""

    def __init__(self, storages: Storages, replicas: Replicas, blank: Replica, record: Failover) -> None:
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

    async def is_free(self, volume: VolumeId) -> bool:
        """Returns whether only the failover keeps a volume. A guest may have got it, to rescue its data."""
        claims = (await self._storages.volumes.claims([volume]))[volume]
        own = (LastStateClaims.label, FailoverClaims.label)
        # The guest's own configuration means a volume with that name on its new node.
        return all(each.type in own or each.is_configuration_of(self._blank.vmid) for each in claims)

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
            inherited=await self._found(points),
            lent=bool(self.taken),
        )

    async def _note_labels(self, old: VolumeId, new: VolumeId) -> None:
        if labels := self._record.kept_snapshots.get(str(old)):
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

    async def _found(self, points: Iterable[Point]) -> tuple[Point, ...]:
        """Returns the restore points with those disks of which the replica has their snapshots."""
        found, kept = dict[str, frozenset[str]](), []
        for point in points:
            disks = {key: self.holders[name] for key, name in point.disks.items() if name in self.holders}
            for name in {*disks.values()} - found.keys():
                volume = VolumeId.parse(name)
                found[name] = frozenset(await Snapshots.of(self._storages.of(volume)).snapshots(volume))
            if disks := {key: name for key, name in disks.items() if point.snapshot in found[name]}:
                kept.append(replace(point, disks=disks))
        return tuple(kept)

    async def _reuse_memory(self) -> dict[str, Labels]:
        """Rename the saved memory of a VM's kept snapshots for the replica. Skips completed steps."""
        record = self._record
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
