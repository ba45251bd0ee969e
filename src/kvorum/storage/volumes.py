"""Opens, closes, renames and removes this node's volumes.

Code outside this package reaches a disk only here::

    async with (
        storages.volumes.reading(old, "a disk move") as source,
        storages.volumes.writing(new, "a disk move") as target,
    ):
        await convert(source.path, source.format, target.as_target(is_zero=True))
    await storages.volumes.remove(old, permit)  # refuses if anybody needs the disk (see ``claims``)
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import stat
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Literal

from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.reconciler import Signal
from kvorum.storage import names
from kvorum.storage.backup_readers import BackupReaders
from kvorum.storage.claims import FOREIGN_SNAPSHOT, Claim, Claimant, Strength, VolumeNeeded, frozen
from kvorum.storage.errors import NameInUse, StorageError
from kvorum.storage.images import operations, reflink
from kvorum.storage.images.formats import Holds
from kvorum.storage.images.protocol import has_file
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Source, Verification
from kvorum.storage.opened import OpenVolume, OpenVolumes
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.backups import Backups
from kvorum.storage.roles.clones import Bases, backing_volume, linked_clones
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.space import Need

OPEN, OPERATION, CLONE = "open", "operation", "linked-clone"
"""The types of the claims that need no ``Claimant``."""
_MAX_HINTS = 20
MEASURED_FROM_BYTES = 8 << 20
"""A smaller disk counts with its full size, which saves a run of qemu-img."""


class Volumes:
    """The volumes of this node's storages.

    The argument ``user`` says who opens a volume, as the subject of a sentence: "VM 100", or "a clone". All
    methods raise ``StorageError``.
    """

    def __init__(
        self,
        storage: Callable[[str], StorageKind],
        is_shared: Callable[[str], bool],
        opened: OpenVolumes,
        claimants: Sequence[Claimant],
        backup_readers: BackupReaders,
    ) -> None:
        self.backup_readers = backup_readers
        self._storage = storage
        self._is_shared = is_shared
        self.opened = opened
        self._claimants = claimants
        self._operations: dict[str, tuple[str, Callable[[], Iterable[str]]]] = {}
        self.in_change: list[int] = []
        self.changed = Signal()
        """Tells that this node may have other volumes than before."""
        self.backup_changes: dict[str, float] = {}
        """When this node last removed or tested a backup, in Unix seconds, by storage."""
        self.backups_changed = Signal()

    def note_changed_backups(self, storage: str) -> None:
        """Have a storage's backups listed again."""
        self.backup_changes[storage] = time.time()
        self.backups_changed.notify()

    async def save_verification(
        self, volume: VolumeId, text: str, *, failed: bool, damaged: str | None = None
    ) -> Verification:
        """Record that a backup has passed its test, or has proved bad. Raises ``KvorumError``."""
        self.check_unfrozen(volume, "changed")
        state: Literal["ok", "failed"] = "failed" if failed else "ok"
        result = Verification(state=state, time=int(time.time()), text=text, damaged=damaged)
        await Backups.of(self._storage(volume.storage)).save_verification(volume, result)
        self.note_changed_backups(volume.storage)
        return result

    # Opening

    @contextlib.asynccontextmanager
    async def open(
        self, volume: VolumeId, user: str, holds: Holds | None = Holds.DISK
    ) -> AsyncIterator[OpenVolume]:
        """Keep a volume open while the ``with`` block runs. A linked clone's backing file is open too.

        For ``holds``, see ``OpenVolumes.open``.
        """
        kind = self._storage(volume.storage)
        async with contextlib.AsyncExitStack() as stack:
            if (base := backing_volume(kind, volume)) is not None:
                await stack.enter_async_context(self.opened.using(kind, base, user, None))
            yield await stack.enter_async_context(self.opened.using(kind, volume, user, holds))

    @contextlib.asynccontextmanager
    async def writing(self, volume: VolumeId, user: str) -> AsyncIterator[OpenVolume]:
        """Open a volume. If the ``with`` block succeeds, sync the volume to its disk before closing it."""
        async with self.open(volume, user) as use:
            yield use
            await asyncio.to_thread(operations.make_durable, use.path)

    @contextlib.asynccontextmanager
    async def reading(
        self, volume: VolumeId, user: str, snapshot: str | None = None
    ) -> AsyncIterator[Source]:
        """Open a volume or one of its snapshots for copying; see ``GuestDisks.reading``."""
        kind = self._storage(volume.storage)
        async with self.open(volume, user, None), GuestDisks.of(kind).reading(volume, snapshot) as source:
            yield source

    # Measuring

    async def data_bytes(
        self, volume: VolumeId, size_bytes: int, snapshot: str | None = None, *, with_snapshots: bool = False
    ) -> int:
        """Returns how much data a copy of a disk or of its snapshot gets, or 0 if that is unknown.

        ``size_bytes`` is the size that the guest sees. A guest may be using the disk. ``with_snapshots``
        also counts the snapshots inside a qcow2 image.
        """
        if size_bytes < MEASURED_FROM_BYTES:
            return size_bytes
        kind = self._storage(volume.storage)
        try:
            async with self.reading(volume, "a copy", snapshot) as source:
                found = await kind.access(os.stat, source.path) if has_file(source.path) else None
                if found is not None and stat.S_ISBLK(found.st_mode):  # a device shows no holes
                    return (
                        0
                        if snapshot
                        else min(size_bytes, await GuestDisks.of(kind).device_data_bytes(volume))
                    )
                holes = await operations.hole_bytes(source)
        except (StorageError, OSError):
            return 0  # a running guest's QEMU may still be able to read the disk
        data = max(0, size_bytes - holes)
        if found is None:
            return data
        if not holes and backing_volume(kind, volume) is None:  # a share such as NFS 3 does not show holes
            data = min(data, found.st_blocks * 512)
        return max(data, found.st_blocks * 512) if with_snapshots and source.format == "qcow2" else data

    async def need_of_copy(
        self, volume: VolumeId, size_bytes: int, target: StorageKind, format: str, snapshot: str | None = None
    ) -> Need:
        """Returns the space that ``convert`` needs to copy a disk to a new volume on ``target``."""
        is_alike = target.id == volume.storage and format == target.format(volume) == "raw"
        folder = target.entry.path if is_alike and target.capabilities.files else None
        if not target.is_sparse or (folder and reflink.may_share_blocks(Path(folder))):
            return target.need(size_bytes, 0)
        return target.need(size_bytes, await self.data_bytes(volume, size_bytes, snapshot))

    # Claims

    @property
    def claim_types(self) -> tuple[str, ...]:
        """All types of claims on this node."""
        return (*(claimant.label for claimant in self._claimants), OPERATION, OPEN, CLONE, FOREIGN_SNAPSHOT)

    @contextlib.contextmanager
    def claiming(self, user: str, volumes: Callable[[], Iterable[str]]) -> Iterator[str]:
        """Claim volumes for a running operation. Yields the holder, with which it can remove them itself.

        ``volumes`` returns the ids that the operation has at the moment.
        """
        holder = secrets.token_hex(8)
        self._operations[holder] = (user, volumes)
        try:
            yield holder
        finally:
            del self._operations[holder]
            self.changed.notify()

    @contextlib.contextmanager
    def changing(self, vmid: int) -> Iterator[None]:
        """Keep a guest's id in ``in_change`` while its volumes and its configuration may disagree."""
        self.in_change.append(vmid)
        try:
            yield
        finally:
            self.in_change.remove(vmid)
            self.changed.notify()

    async def claims(self, volumes: Collection[VolumeId], only: str = "") -> dict[VolumeId, list[Claim]]:
        """Returns who needs each of these disks. Accesses no storage, so it finds no unnamed linked clones.

        A claim counts under any name that leads to the disk: its path, or its id on another storage with the
        same directory. A claim on a linked clone also counts for the clone's base.

        If ``only`` is a claimant's label, only that claimant is asked.
        """
        if not volumes:
            return {}
        places = _Places(self._storage)
        found: dict[VolumeId, list[Claim]] = {volume: [] for volume in volumes}
        by_place: dict[str, list[VolumeId]] = {}
        for volume in found:
            by_place.setdefault(places.of(volume), []).append(volume)
        files = set(map(names.file_name, found))
        hints = {*files, *by_place} if len(found) <= _MAX_HINTS else ()
        # An operation hands its disks over to a record, and a record to a configuration. Asking them in this
        # order, which is the reverse of the claimants' list, can't miss a disk that is being handed over.
        claims = [] if only else self._live_claims()
        for claimant in self._claimants[::-1]:
            if only in ("", claimant.label):
                claims = [*await claimant.claims(hints), *claims]
        for claim in claims:
            if claim.name not in by_place and files.isdisjoint(claim.name.partition(":")[2].split("/")):
                continue  # saves looking up the place of every disk in the cluster
            for place, storage in places.named(claim.name):
                for volume in by_place.get(place, ()):
                    if not claim.elsewhere or self._is_shared(storage) or self._is_shared(volume.storage):
                        found[volume].append(claim)
        return found

    def _live_claims(self) -> list[Claim]:
        claims = [
            Claim(
                name=name, type=OPERATION, holder=holder, reason=f"{user} is working on it",
                remedy="wait until that task has ended",
            )
            for holder, (user, volumes) in self._operations.items()
            for name in volumes()
        ]  # fmt: skip
        return claims + [
            Claim(
                name=str(use.path if use.path.is_absolute() else use.id), type=OPEN, holder=use.user,
                reason=f"{use.user} has it open", strength=Strength.USES,
                may_make_way=lambda: True,  # as a replication run does
            )
            for use in self.opened.all()
        ]  # fmt: skip

    def check_name(self, volume: VolumeId) -> None:
        """Raise ``StorageError`` if a new volume must not get this name, although it is free. This blocks."""
        self.check_unfrozen(volume, "created")
        self.check_not_awaited(volume)
        for claimant in self._claimants:
            for name, reason in claimant.reserved_names().items():
                if _is_namesake(name, volume):
                    raise StorageError(f"can't create '{volume}': {reason}")

    def check_not_awaited(self, volume: VolumeId) -> None:
        """Raise ``StorageError`` if the wrong holder would get a new volume. ``check_name`` includes this."""
        places = _Places(self._storage)
        for claimant in self._claimants:
            for claim in claimant.waiting_for(volume):
                is_same = any(place == places.of(volume) for place, _ in places.named(claim.name))
                if is_same and (not claim.elsewhere or self._is_shared(volume.storage)):
                    raise StorageError(f"can't create '{volume}', because {claim.reason}; {claim.remedy}")
            for claim in claimant.remembered():
                if _is_namesake(VolumeId(*claim.name.partition(":")[::2]), volume):
                    raise NameInUse(f"can't create '{volume}', because {claim.reason}; {claim.remedy}")

    def frozen(self, volume: VolumeId) -> str:
        """Returns a clause that says why a volume must stay as it is, or ""."""
        return frozen(self._claimants, volume)

    async def holders(self, storage: str, labels: Collection[str]) -> list[str]:
        """Returns the holders of some types of claims on a storage's volumes. Accesses no storage."""
        claims = [
            claim for each in self._claimants if each.label in labels for claim in await each.claims(())
        ]
        return sorted({claim.holder for claim in claims if claim.name.startswith(f"{storage}:")})

    def check_storage_unfrozen(self, storage: str) -> None:
        """Raise ``StorageError`` if a storage must stay, because it has frozen volumes."""
        for claimant in self._claimants:
            if reason := claimant.frozen_storage(storage):
                raise StorageError(f"storage '{storage}' can't be removed, because {reason}")

    def check_unfrozen(self, volume: VolumeId, done: str) -> None:
        """Raise ``StorageError`` if a volume must stay as it is. ``done`` is a word such as "removed"."""
        if reason := self.frozen(volume):
            raise StorageError(f"'{volume}' can't be {done}, because {reason}")

    # Renaming

    async def check_rename(
        self, volume: VolumeId, *, is_given_away: bool = False, is_early: bool = False
    ) -> None:
        """Raise ``StorageError`` if a volume must keep its name.

        Records follow a rename, so only a holder that is using the volume objects. If the volume is given
        to another guest or to a template's clones, all but its own guest's configuration object. ``is_early``
        says that the operation has not begun, so a holder that may make way for it doesn't object.
        """
        self.check_unfrozen(volume, "renamed")
        for claim in (await self.claims([volume]))[volume]:
            if is_early and claim.may_make_way():
                continue
            is_other = not claim.is_configuration_of(names.owner(volume))
            if claim.strength is Strength.USES or (is_given_away and is_other):
                remedy = f"; {claim.remedy}" if claim.remedy else ""
                raise StorageError(f"'{volume}' can't be renamed, because {claim.reason}{remedy}")

    async def rename(
        self, volume: VolumeId, vmid: int, rest: str = "", *, is_committed: bool = False
    ) -> VolumeId:
        """Rename a volume like ``Allocation.hand_over``, and have all records follow. Returns its new id.

        Only this method and ``make_base`` change a volume's name. ``is_committed`` says that the caller has
        recorded the rename after its own check, and repeats it after a crash (see ``renames``).
        """
        kind = self._storage(volume.storage)
        if not is_committed:
            await self.check_rename(volume)
            if not await kind.exists(name := Allocation.of(kind).reassigned_name(volume, vmid, rest)):
                await self.forget_lost(name)
        new = await Allocation.of(kind).hand_over(volume, vmid, rest)
        await self._follow(volume, new)
        return new

    async def make_base(self, volume: VolumeId) -> VolumeId:
        """Like a committed ``rename``, for ``Bases.make_base``."""
        base = await Bases.of(self._storage(volume.storage)).make_base(volume)
        await self._follow(volume, base)
        return base

    async def forget_lost(self, name: VolumeId) -> None:
        """Keep the records of a lost volume from coming to mean the disk that is about to get its name."""
        await self._follow(name, self.aside(name))

    def aside(self, volume: VolumeId) -> VolumeId:
        """Returns a name for a guest's volume that no disk will want."""
        rest = f"old-{names.rest(volume)}-{secrets.token_hex(3)}"
        allocation = Allocation.of(self._storage(volume.storage))
        return allocation.reassigned_name(volume, names.owner(volume) or 0, rest)

    async def _follow(self, old: VolumeId, new: VolumeId) -> None:
        for claimant in self._claimants:
            await claimant.follow_rename(old, new)

    # Removing

    async def check_unneeded(self, volume: VolumeId, *, releasing: str = "", insist: bool = False) -> None:
        """Raise ``VolumeNeeded`` if ``remove`` would refuse these arguments."""
        self.check_unfrozen(volume, "removed")
        if names.content(volume) != "images":
            if node := self.backup_readers.node_of(volume, only_busy=True):
                reason = f"node '{node}' is reading files from it, or needs it for a live restore"
                remedy = "try again afterwards"
                claim = Claim(
                    name=str(volume),
                    type=OPEN,
                    holder=node,
                    reason=reason,
                    remedy=remedy,
                    strength=Strength.USES,
                )
                raise VolumeNeeded(volume, [claim])
            return
        claims = [
            claim
            for claim in (await self.claims([volume]))[volume]
            if claim.holder != releasing and not (insist and claim.strength is Strength.KEEPS)
        ]
        # Only the storage knows all linked clones. It is asked last, because it may not answer.
        claims = claims or [
            Claim(
                name=str(volume), type=CLONE, holder=str(clone), strength=Strength.USES,
                reason=f"the linked clone '{clone}' needs it",
                remedy="remove the clones first, or convert them to full clones",
            )
            for clone in await linked_clones(self._storage(volume.storage), volume)
        ]  # fmt: skip
        if not claims and not insist and isinstance(kind := self._storage(volume.storage), GuestDisks):
            claims += await kind.own_claims(volume)
        if claims:
            raise VolumeNeeded(volume, claims)

    async def remove(
        self, volume: VolumeId, permit: Permit, *, releasing: str = "", insist: bool = False
    ) -> bool:
        """Remove a volume and its snapshots. Returns whether the volume existed.

        This is the only place that removes a volume. It raises ``VolumeNeeded`` if anybody needs the disk,
        except the holder ``releasing``. With ``insist``, only the claims of ``Strength.USES`` count.
        """
        permit.check(Thing.of_volume(volume))  # before a claimant learns that the volume may go
        async with self.opened.lock(Path(_Places(self._storage).of(volume))):  # nobody opens it meanwhile
            try:
                await self.check_unneeded(volume, releasing=releasing, insist=insist)
            except VolumeNeeded as error:
                for claimant in self._claimants:
                    if all(claim.type == claimant.label for claim in error.claims):
                        await claimant.inherit(volume)
                raise
            existed = await self._storage(volume.storage).free(volume, permit)
        self.changed.notify()
        if names.content(volume) == "backup":
            self.note_changed_backups(volume.storage)
        return existed


def _is_namesake(one: VolumeId, other: VolumeId) -> bool:
    """A linked clone's id also names its base."""
    return (one.storage, names.file_name(one)) == (other.storage, names.file_name(other))


class _Places:
    """Finds out where volumes are, so that two names of one disk can be compared. Does no I/O."""

    def __init__(self, storage: Callable[[str], StorageKind]) -> None:
        self._storage = storage
        self._kinds: dict[str, StorageKind | None] = {}
        self._known: dict[VolumeId, str] = {}

    def of(self, volume: VolumeId) -> str:
        """Returns a volume's identity, or its id if this node can't use its storage."""
        if volume not in self._known:
            self._known[volume] = str(volume)
            with contextlib.suppress(StorageError):
                if (kind := self._kind(volume)) is not None:
                    self._known[volume] = kind.identity(volume)
        return self._known[volume]

    def named(self, name: str) -> Iterator[tuple[str, str]]:
        """Yields each place that a claim's name refers to, and the storage that the name mentions, if any."""
        if name.startswith("/"):
            yield name, ""
            return
        try:
            volume = VolumeId.parse(name)
        except ValueError:
            return
        for each in filter(None, (volume, names.base_of(volume))):
            yield self.of(each), each.storage

    def _kind(self, volume: VolumeId) -> StorageKind | None:
        if volume.storage not in self._kinds:
            self._kinds[volume.storage] = None
            with contextlib.suppress(StorageError):
                self._kinds[volume.storage] = self._storage(volume.storage)
        return self._kinds[volume.storage]
