"""Stores this node's indexes of states, one file for each guest, and claims their volumes.

Kvorum 0.5 has a file for each replica and each last state. Until all nodes are upgraded, a change writes
those old files first, and they count, so a node can go back to 0.5 and come forward again. The migration then
writes the index with the same content, and removes them. An old file that a crash leaves is read once more.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.intents import SUFFIX, Intent, Unreadable
from kvorum.replication.records import legacy
from kvorum.replication.records.index import Index, LastState, Records
from kvorum.replication.records.replica import Replica, with_undo_times
from kvorum.storage.claims import Claim, Claimant, claims_of_damaged

_INDEXES, _OLD_REPLICAS, _OLD_LAST_STATES = "states", "replicas", "last-states"
_Stamps = dict[str, tuple[int, ...]]
"""The values that show whether a file has changed, by its path."""


@dataclass(frozen=True, slots=True)
class Stored:
    """What one guest's files have."""

    index: Index = field(default_factory=Index)
    records: Records = field(default_factory=Records)
    """The index's records, with the volumes' names."""
    old_files: Mapping[Path, Replica | LastState] = field(default_factory=dict)
    damaged: Mapping[Path, str] = field(default_factory=dict)
    """The error of each file that can't be read."""
    stamps: _Stamps = field(default_factory=dict)


class Indexes:
    """Reads and writes the indexes. All methods block on the disk, except ``known`` and the coroutines."""

    def __init__(self, state: Path) -> None:
        self._state = state
        self._stored: dict[int, Stored] = {}
        self._locks = defaultdict[int, threading.RLock](threading.RLock)
        self.is_migrated = False
        """Whether ``migrate`` has succeeded in this daemon, so that a new index needs no old files."""
        self.on_renamed: list[Callable[[VolumeId], None]] = []
        """Each of these gets the former name of a renamed volume."""
        msgspec.json.Decoder(Index)  # see ``RecordClaimant``

    def known(self, vmid: int) -> Stored:
        """Returns what the last read or write of a guest's index has found."""
        return self._stored.get(vmid) or Stored()

    def of(self, vmid: int) -> Stored:
        """Returns a guest's index. Its files are read again only if they have changed."""
        with self._locks[vmid]:
            stamps = self._scan(vmid)[vmid]
            if not stamps:
                self._stored.pop(vmid, None)
            elif stamps != self.known(vmid).stamps or self.known(vmid).damaged:
                self._stored[vmid] = self._read(vmid, stamps)
            return self.known(vmid)

    def all(self) -> dict[int, Stored]:
        """Returns the indexes of all guests."""
        found, stamps = {}, self._scan()
        for vmid in sorted({*stamps, *self._stored}):
            known = self.known(vmid)
            found[vmid] = known if known.stamps == stamps[vmid] and not known.damaged else self.of(vmid)
        return found

    def replica(self, job: str) -> Replica | None:
        """Returns a job's replica. Raises ``Unreadable`` if a damaged file may have it."""
        stored = self.of(vmid := vmid_of(job))
        for path in (self._path(_INDEXES, vmid), self._path(_OLD_REPLICAS, job)):
            if path in stored.damaged:
                raise Unreadable(stored.damaged[path])
        return stored.records.replica(job)

    def edit(self, vmid: int, change: Callable[[Index], Index]) -> None:
        """Change a guest's index durably. Raises ``KvorumError``."""
        with self._locks[vmid]:
            stored = self.of(vmid)
            if error := stored.damaged.get(self._path(_INDEXES, vmid)):
                raise Unreadable(error)
            before = stored.index if stored.stamps else Index(has_old_files=not self.is_migrated)
            if stored.old_files and not before.has_old_files:  # a migration was interrupted
                self._write(vmid, before)
            if (after := change(before)) != before:
                self._write(vmid, after)

    def migrate(self) -> None:
        """Remove the old files, now that no node can need them. Raises ``KvorumError``."""
        for vmid, stored in self.all().items():
            if self._path(_INDEXES, vmid) not in stored.damaged:
                self.edit(vmid, lambda index: replace(index, has_old_files=False))
        self.is_migrated = True

    async def edit_all(self, change: Callable[[Index], Index]) -> None:
        """Change each index that ``change`` concerns. Raises ``KvorumError``."""

        def edit() -> None:
            for vmid, stored in self.all().items():
                if change(stored.index) != stored.index:
                    self.edit(vmid, change)

        await durable.in_thread(edit)

    def _path(self, folder: str, name: object) -> Path:
        return self._state / folder / f"{name}{SUFFIX}"

    def _scan(self, only: int | None = None) -> defaultdict[int, _Stamps]:
        """Returns the stamps of each guest's files, or of one guest's."""
        paths = [] if only is None else [str(self._path(_INDEXES, only))]
        prefix = "" if only is None else f"{only}-"
        for folder in (_OLD_REPLICAS, _OLD_LAST_STATES, *([_INDEXES] if only is None else [])):
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                found = os.scandir(self._state / folder)
                paths += [each.path for each in found if each.name.startswith(prefix)]
        stamps = defaultdict[int, _Stamps](dict)
        for path in paths:
            vmid = vmid_of(path.rpartition("/")[2].removesuffix(SUFFIX))
            if not vmid or not path.endswith(SUFFIX):
                continue
            try:
                file = os.lstat(path)
                stamps[vmid][path] = file.st_ino, file.st_ctime_ns, file.st_size
            except (FileNotFoundError, NotADirectoryError):
                continue
            except OSError:
                stamps[vmid][path] = ()  # reading it gives the error
        return stamps

    def _read(self, vmid: int, stamps: _Stamps) -> Stored:
        index, damaged = Index(has_old_files=True), dict[Path, str]()
        old_files = dict[Path, Replica | LastState]()
        for path in map(Path, stamps):
            try:
                if path == self._path(_INDEXES, vmid):
                    index = _read_index(path) or index
                elif path.parent.name == _OLD_REPLICAS and (replica := Intent(path, Replica).read()):
                    old_files[path] = with_undo_times(replica)
                elif path.parent.name == _OLD_LAST_STATES and (state := Intent(path, LastState).read()):
                    old_files[path] = state
            except Unreadable as error:
                damaged[path] = str(error)
        index = self._with_old_files(index, old_files)
        return Stored(index, index.named(), old_files, damaged, stamps)

    def _with_old_files(self, index: Index, old_files: Mapping[Path, Replica | LastState]) -> Index:
        own = {} if index.has_old_files else self._as_old_files(index.named())
        records = {**own, **old_files}.values()
        states = [each for each in records if isinstance(each, LastState)]
        after = index.with_records((each for each in records if isinstance(each, Replica)), states)
        # Kvorum 0.5 does not note whether it has tried to remove a volume.
        unknown = {name for each in states for name in each.volumes.values()}
        unknown -= {volume.name for volume in index.volumes.values()}
        of_replicas = [name for name in unknown if not legacy.may_have_been_primary(name)]
        return after.marked(of_replicas, is_expendable=True)

    def _as_old_files(self, records: Records) -> dict[Path, Replica | LastState]:
        return {
            **{self._path(_OLD_REPLICAS, each.job): each for each in records.replicas},
            **{self._path(_OLD_LAST_STATES, each.id): each for each in records.last_states},
        }

    def _write(self, vmid: int, index: Index) -> None:
        """Files are written before any is removed, so that a crash loses no record."""
        stored, records, path = self.known(vmid), index.named(), self._path(_INDEXES, vmid)
        old_files = self._as_old_files(records) if index.has_old_files else {}
        try:
            for old, record in old_files.items():
                if record != stored.old_files.get(old):
                    Intent(old, type(record)).write(record)
            if records == Records():
                durable.remove(path)
            else:
                Intent(path, Index).write(index)
            for old in stored.old_files.keys() - old_files.keys():
                durable.remove(old)
        except OSError as error:
            self.of(vmid)  # some files may have changed
            raise KvorumError(
                f"can't write the record of the copies of guest {vmid} to '{path.parent}': {error.strerror}"
            ) from error
        self._stored[vmid] = Stored(index, records, old_files, stored.damaged, self._scan(vmid)[vmid])
        if not self.known(vmid).stamps:
            del self._stored[vmid]


def vmid_of(name: str) -> int:
    """Returns the guest's id with which the id of a job or a last state begins, or 0."""
    text = name.partition("-")[0]
    return int(text) if text.isdecimal() else 0


def _read_index(path: Path) -> Index | None:
    index = Intent(path, Index).read()
    try:
        if index is not None:
            index.named()
    except KeyError as error:
        raise Unreadable(f"can't read '{path}': it lacks the volume {error}; check the file") from None
    return index


class ReplicaClaims(Claimant):
    """The claims of the replicas on this node. The holder is the job's id."""

    label = "replica"

    def __init__(self, indexes: Indexes) -> None:
        self._indexes = indexes

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        found = (await asyncio.to_thread(self._indexes.all)).values()
        replicas = (replica for each in found for replica in each.records.replicas)
        return [claim for replica in replicas for claim in self.claims_of(replica)]

    def claims_of(self, record: Replica) -> Iterator[Claim]:
        """Yields the claims of one replica."""
        for name in record.all_volumes:
            yield Claim(
                name=name, type=self.label, holder=record.job,
                reason=f"it is a replica of {record.type.label(record.vmid)} (job {record.job})",
                remedy=f"if the job still exists, delete it instead (pvesr delete {record.job}), or else the "
                f"replica (pvesr delete-copy {record.vmid} {record.job})",
            )  # fmt: skip

    async def follow_rename(self, old: VolumeId, new: VolumeId) -> None:
        """The last states follow too, because they share the table of volumes."""
        await self._indexes.edit_all(lambda index: index.renamed(old, new))
        for tell in self._indexes.on_renamed:
            tell(old)


class LastStateClaims(Claimant):
    """The claims of the last states on this node, and of the files that can't be read."""

    label = "last-state"

    def __init__(self, indexes: Indexes) -> None:
        self._indexes = indexes

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        return await asyncio.to_thread(lambda: list(self.remembered()))

    def remembered(self) -> Iterator[Claim]:
        for stored in self._indexes.all().values():
            for path in stored.damaged:
                yield from claims_of_damaged(path, self.label)
            for state in stored.records.last_states:
                yield from self._claims_of(state)

    def _claims_of(self, state: LastState) -> Iterator[Claim]:
        guest = GuestType.of_text(state.config).label(state.vmid)
        for key, name in (*state.volumes.items(), *state.unchanged_volumes.items()):
            yield Claim(
                name=name, type=self.label, holder=state.id,
                reason=f"it has the last state of {key} of {guest} before its failover",
                remedy=f"delete that copy first (pvesr delete-copy {state.vmid} {state.snapshot})",
            )  # fmt: skip

    async def inherit(self, volume: VolumeId) -> None:
        with contextlib.suppress(KvorumError):  # the volume then outlives its last state, as a leftover
            await self._indexes.edit_all(lambda index: index.marked([str(volume)], is_expendable=True))
