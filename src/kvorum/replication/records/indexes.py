"""Stores this node's indexes of states, one file for each guest, and claims their volumes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.intents import SUFFIX, Intent, Unreadable
from kvorum.core.keep.permit import NOTHING, Permit
from kvorum.replication.records.index import Index, LastState, Records
from kvorum.replication.records.replica import Replica
from kvorum.storage.claims import Claim, Claimant, claims_of_damaged

_FOLDER = "states"


@dataclass(frozen=True, slots=True)
class Stored:
    """What one guest's file has."""

    index: Index = field(default_factory=Index)
    records: Records = field(default_factory=Records)
    """The index's records, with the volumes' names."""
    error: str = ""
    """Why the file can't be read."""
    stamp: tuple[int, ...] | None = None
    """The values that show whether the file has changed."""


class Indexes:
    """Reads and writes the indexes. All methods block on the disk, except ``known`` and the coroutines."""

    def __init__(self, state: Path) -> None:
        self._state = state
        self._stored: dict[int, Stored] = {}
        self._locks = defaultdict[int, threading.RLock](threading.RLock)
        self.on_renamed: list[Callable[[VolumeId], None]] = []
        """Each of these gets the former name of a renamed volume."""
        msgspec.json.Decoder(Index)  # see ``RecordClaimant``

    def path(self, vmid: int) -> Path:
        """Returns the path of a guest's index."""
        return path(self._state, vmid)

    def known(self, vmid: int) -> Stored:
        """Returns what the last read or write of a guest's index has found."""
        return self._stored.get(vmid) or Stored()

    def of(self, vmid: int) -> Stored:
        """Returns a guest's index. Its file is read again only if it has changed."""
        with self._locks[vmid]:
            stamp = _stamp(self.path(vmid))
            if stamp is None:
                self._stored.pop(vmid, None)
            elif stamp != self.known(vmid).stamp or self.known(vmid).error:
                self._stored[vmid] = self._read(vmid, stamp)
            return self.known(vmid)

    def all(self) -> dict[int, Stored]:
        """Returns the indexes of all guests."""
        found = {}
        for vmid in sorted({*vmids(self._state), *self._stored}):
            known = self.known(vmid)
            is_current = known.stamp == _stamp(self.path(vmid)) and not known.error
            found[vmid] = known if is_current else self.of(vmid)  # only a change waits for the lock
        return found

    def replica(self, job: str) -> Replica | None:
        """Returns a job's replica. Raises ``Unreadable`` if a damaged file may have it."""
        stored = self.of(vmid_of(job))
        if stored.error:
            raise Unreadable(stored.error)
        return stored.records.replica(job)

    def edit(self, vmid: int, change: Callable[[Index], Index], permit: Permit) -> None:
        """Change a guest's index durably. Raises ``KvorumError``.

        ``permit`` must cover each state that the index loses, because clean-ups remove what it does not list.
        """
        with self._locks[vmid]:
            stored = self.of(vmid)
            if stored.error:
                raise Unreadable(stored.error)
            if (after := change(stored.index)) != stored.index:
                permit.check(*(stored.index.records.states() - after.records.states()))
                self._write(vmid, after)

    async def edit_all(self, change: Callable[[Index], Index]) -> None:
        """Change each index that ``change`` concerns. Raises ``KvorumError``."""

        def edit() -> None:
            for vmid, stored in self.all().items():
                if change(stored.index) != stored.index:
                    self.edit(vmid, change, NOTHING)

        await durable.in_thread(edit)

    def _read(self, vmid: int, stamp: tuple[int, ...]) -> Stored:
        try:
            index = read(self.path(vmid)) or Index()
        except Unreadable as error:
            return Stored(error=str(error), stamp=stamp)
        return Stored(index, index.named(), stamp=stamp)

    def _write(self, vmid: int, index: Index) -> None:
        file = self.path(vmid)
        try:
            write(file, index)
        except OSError as error:
            self.of(vmid)  # the file may have changed
            raise KvorumError(
                f"can't write the record of the replicas of guest {vmid} to '{file.parent}': {error.strerror}"
            ) from error
        if (stamp := _stamp(file)) is None:
            self._stored.pop(vmid, None)
        else:
            self._stored[vmid] = Stored(index, index.named(), stamp=stamp)


def vmid_of(name: str) -> int:
    """Returns the guest's id with which the id of a job or a last state begins, or 0."""
    text = name.partition("-")[0]
    return int(text) if text.isdecimal() else 0


def path(state: Path, vmid: int) -> Path:
    """Returns the path of a guest's index in a node's state folder."""
    return state / _FOLDER / f"{vmid}{SUFFIX}"


def vmids(state: Path) -> set[int]:
    """Returns the guests that have an index. Raises ``OSError`` if the folder can't be read."""
    try:
        files = list((state / _FOLDER).iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return set()
    return {vmid_of(file.stem) for file in files if file.suffix == SUFFIX} - {0}


def read(file: Path) -> Index | None:
    """Returns the index in a file, or ``None`` if there is no file. Raises ``Unreadable``."""
    index = Intent(file, Index).read()
    try:
        if index is not None:
            index.named()
    except KeyError as error:
        raise Unreadable(f"can't read '{file}': it lacks the volume {error}; check the file") from None
    return index


def write(file: Path, index: Index) -> None:
    """Store an index durably. One without records has no file. Raises ``OSError``."""
    if index.records == Records():
        durable.remove(file)
    else:
        Intent(file, Index).write(index)


def _stamp(file: Path) -> tuple[int, ...] | None:
    try:
        status = os.lstat(file)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError:
        return ()  # reading it gives the error
    return status.st_ino, status.st_ctime_ns, status.st_size


class ReplicaClaims(Claimant):
    """The claims of the replicas on this node. The holder is the job's id."""

    label = "replica"

    def __init__(self, indexes: Indexes, is_promoted: Callable[[Replica], bool] = lambda _: False) -> None:
        self._indexes = indexes
        self._is_promoted = is_promoted

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        found = (await asyncio.to_thread(self._indexes.all)).values()
        replicas = (replica for each in found for replica in each.records.replicas)
        return [claim for replica in replicas for claim in self.claims_of(replica)]

    def claims_of(self, record: Replica) -> Iterator[Claim]:
        """Yields the claims of one replica."""
        for name in record.all_volumes:
            yield Claim(
                name=name, type=self.label, holder=record.job, may_make_way=lambda: self._is_promoted(record),
                reason=f"it is a replica of {record.type.label(record.vmid)} (job {record.job})",
                remedy=f"if the job still exists, delete it instead (pvesr delete {record.job}), or else the "
                f"replica ({record.type.timeline(record.vmid)} --delete ID)",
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
        for vmid, stored in self._indexes.all().items():
            if stored.error:
                yield from claims_of_damaged(self._indexes.path(vmid), self.label)
            for state in stored.records.last_states:
                yield from self._claims_of(state)

    def _claims_of(self, state: LastState) -> Iterator[Claim]:
        type = GuestType.of_text(state.config)
        guest = type.label(state.vmid)
        former = (("a former disk", name) for name in state.former_volumes)
        for key, name in (*state.volumes.items(), *state.unchanged_volumes.items(), *former):
            yield Claim(
                name=name, type=self.label, holder=state.id,
                reason=f"it has the kept replica of {key} of {guest} from before its failover",
                remedy=f"delete that replica first ({type.timeline(state.vmid)} --delete {state.snapshot})",
            )  # fmt: skip

    async def inherit(self, volume: VolumeId) -> None:
        with contextlib.suppress(KvorumError):  # the volume then outlives its last state, as a leftover
            await self._indexes.edit_all(lambda index: index.marked([str(volume)], is_expendable=True))
