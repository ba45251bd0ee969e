"""Defines what nodes publish about the backups on their storages, and joins it for the cluster. Does no I/O.

    stock = Stock.of(decode(published(store)), storages, nodes)
    for place, entry in stock.backups(vmid, token):
        print(place.storage, entry.time)

A list has one entry for each guest, however many backups the guest has. Other versions of Kvorum read the
lists, so fields may only be appended, with defaults.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from kvorum.storage import StorageEntry, Volume, prune
from kvorum.storage.identities import ORIGINAL
from kvorum.storage.model import SERVICE_PASSED
from kvorum.store import VALUE_BYTES, Store

KEYS = ("backup-lists", *(f"backup-lists-{number}" for number in range(2, 9)))
"""A node uses as many of these keys as its lists need. One value has room for over 1,000 guests."""
_LAST_TIME = 1 << 36
"""Anybody who writes to a storage can give a file any time. Later ones are beyond the calendar."""

type Published = tuple[tuple[str, bytes], ...]
"""All published values, each with its node."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """The backups of one guest on one storage. Times are in Unix seconds."""

    vmid: int
    owner: int
    """The checksum of the guest's identity. An earlier guest with the same id has another one."""
    time: int
    """The start of the newest backup."""
    tested: int = 0
    """The end of the last restore test of any of these backups, or 0. A failure of the newest one wins."""
    passed: bool = False
    tested_backup: int = 0
    """The start of the backup that was tested last."""
    disks: tuple[str, ...] | None = None
    """The keys of the newest backup's disks. ``None`` until they are known."""
    unreadable: bool = False
    """Whether the attempt to read them from the backup has failed."""
    name: int = 0
    """A checksum of the time in the newest backup's name, or 0. Its copies have the same one."""
    damaged: bool = False
    """Whether ``tested`` is the time at which damage was found, and not of a restore test."""
    service_passed: bool = False
    """Whether the guest's check has passed in that test."""

    @property
    def has_failed(self) -> bool:
        """Whether the newest backup has failed its test."""
        return self.tested_backup == self.time and not self.passed


class BackupList(msgspec.Struct, frozen=True):
    """The backups on one storage."""

    storage: str
    at: float
    """When the listing began, in Unix seconds."""
    entries: tuple[Entry, ...] | None
    """``None`` if the storage could not be listed."""
    beside: tuple[str, ...] = ()
    """The other storages whose disks lie on a device that these backups need too."""


class _Value(msgspec.Struct, frozen=True):
    """Has the guests whose id leaves the remainder ``part`` when it is divided by ``parts``."""

    part: int
    parts: int
    lists: tuple[BackupList, ...]


def owner_of(token: str | None) -> int:
    """Returns ``Entry.owner`` for a guest's identity."""
    return zlib.crc32((token or ORIGINAL).encode(errors="replace"))


def entries_of(volumes: Iterable[Volume]) -> tuple[Entry, ...]:
    """Returns an entry for each guest that has backups among ``volumes``. A renamed backup has no guest."""
    found: dict[tuple[int, int], Entry] = {}
    for volume in sorted(volumes, key=lambda each: -each.order):
        if volume.unreadable == "place" and not volume.size:  # a file that can't be read protects nobody
            continue
        if volume.vmid is None or not (0 < volume.vmid < 1 << 32 and 0 < volume.ctime < _LAST_TIME):
            continue
        key, test = (volume.vmid, owner_of(volume.identity)), volume.verification
        entry = found.get(key) or Entry(*key, volume.ctime, name=_name_of(volume))
        if test is not None and test.damaged is not None and max(volume.ctime, test.time) < entry.time:
            test = None  # a backup that began after the damage was known has been read back in full
        if test is not None and entry.tested < test.time < _LAST_TIME and not entry.has_failed:
            entry = replace(entry, tested=test.time, passed=test.state == "ok", tested_backup=volume.ctime)
            entry = replace(
                entry, damaged=test.damaged is not None, service_passed=SERVICE_PASSED in test.text
            )
        found[key] = entry
    return tuple(found[key] for key in sorted(found))


def _name_of(volume: Volume) -> int:
    parsed = prune.parse_backup_name(volume.volid)
    return zlib.crc32(str(parsed[2]).encode()) if parsed else 0


def _dated(entry: Entry, others: Iterable[Entry]) -> Entry:
    """Gives a copy the time of its original. A repository dates a backup by its upload."""
    time = min(each.time for each in others if each.name == entry.name) if entry.name else entry.time
    return replace(
        entry, time=time, tested_backup=time if entry.tested_backup == entry.time else entry.tested_backup
    )


def encode(lists: Sequence[BackupList]) -> list[bytes]:
    """Returns the values for the first of ``KEYS``. A list for which they have no room counts as failed."""
    for parts in range(1, len(KEYS) + 1):
        values = [_encode_part(lists, part, parts) for part in range(parts)]
        if max(map(len, values)) <= VALUE_BYTES:
            return values
    longest = max(lists, key=lambda each: len(each.entries or ()))
    return encode([replace(each, entries=None) if each is longest else each for each in lists])


def _encode_part(lists: Sequence[BackupList], part: int, parts: int) -> bytes:
    own = tuple(
        replace(each, entries=each.entries and tuple(e for e in each.entries if e.vmid % parts == part))
        for each in lists
    )
    return zlib.compress(msgspec.msgpack.encode(_Value(part, parts, own)))


def published(store: Store) -> Published:
    """Returns what the nodes publish now."""
    return tuple(entry for key in KEYS for entry in sorted(store.published(key).items()))


def decode(values: Published) -> dict[str, dict[str, BackupList]]:
    """Returns the lists by node and storage. A list is left out while one of its parts is missing."""
    pieces: dict[tuple[str, str, int], list[BackupList]] = {}
    first: dict[str, int] = {}
    for node, data in values:
        try:
            value = msgspec.msgpack.decode(zlib.decompress(data), type=_Value)
        except (msgspec.MsgspecError, zlib.error):
            continue  # a later version may use another format
        if value.part == 0:
            first[node] = value.parts
        for each in value.lists:
            pieces.setdefault((node, each.storage, value.parts), []).append(each)
    lists: dict[str, dict[str, BackupList]] = {}
    for (node, storage, parts), found in pieces.items():
        if first.get(node) == parts == len(found):
            has_failed = any(each.entries is None for each in found)
            entries = None if has_failed else tuple(e for each in found for e in each.entries or ())
            lists.setdefault(node, {})[storage] = replace(min(found, key=lambda e: e.at), entries=entries)
    return lists


class Place(NamedTuple):
    """A shared storage, or the local storage of one node."""

    storage: str
    node: str = ""
    """Empty for a shared storage."""


class Silence(StrEnum):
    """Why the backups in a place are not known."""

    OFFLINE = "offline"
    """The storage's node is offline."""
    UNREACHABLE = "unreachable"
    UNUSABLE = "unusable"
    """The storage is disabled, takes no backups, or does not exist."""
    UNLISTED = "unlisted"
    """The storage is being listed."""
    UNSHARED = "unshared"
    """The storage is called shared, but the nodes see different files."""


class Nodes(NamedTuple):
    """What the cluster knows about its nodes."""

    names: Sequence[str]
    online: Collection[str]
    answering: Mapping[tuple[str, str], bool]
    """Whether a storage has answered its latest probe, by storage and node. A new storage has had none."""
    unshared: Mapping[str, tuple[str, ...]] = {}
    """The nodes that see different files in a storage that is called shared, by that storage."""


@dataclass(frozen=True, slots=True)
class Stock:
    """The backups that exist in the cluster, and the places of which that is not known."""

    listed_at: Mapping[Place, float]
    silent: Mapping[Place, Silence]
    shared: frozenset[str]
    by_guest: Mapping[tuple[int, int], Sequence[tuple[Place, Entry]]]
    beside: Mapping[Place, Collection[str]] = field(default_factory=dict)
    unshared: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    @classmethod
    def of(
        cls, lists: Mapping[str, Mapping[str, BackupList]], storages: Sequence[StorageEntry], nodes: Nodes
    ) -> Stock:
        """Joins the nodes' lists. A list counts only while its node is online and reaches the storage."""
        listed_at, silent = dict[Place, float](), dict[Place, Silence]()
        by_guest: dict[tuple[int, int], list[tuple[Place, Entry]]] = {}
        beside: dict[Place, Collection[str]] = {}
        for storage in (each for each in storages if "backup" in each.content):
            for place, holders in _places(storage, nodes.names):
                found = Silence.UNUSABLE if storage.disabled else _newest(place, holders, lists, nodes)
                if isinstance(found, Silence):
                    silent[place] = found
                    continue
                listed_at[place], beside[place] = found.at, found.beside
                for entry in found.entries or ():
                    by_guest.setdefault((entry.vmid, entry.owner), []).append((place, entry))
        shared = frozenset(each.id for each in storages if each.shared)
        return cls(listed_at, silent, shared, by_guest, beside, nodes.unshared)

    def backups(self, vmid: int, token: str) -> Sequence[tuple[Place, Entry]]:
        """Returns the backups of the guest with the identity ``token``."""
        found = self.by_guest.get((vmid, owner_of(token)), ())
        return [(place, _dated(entry, (each for _, each in found))) for place, entry in found]

    def shares_device(self, place: Place, storages: Collection[str]) -> bool:
        """Returns whether a place lies on the same device as one of these storages of its node."""
        return any(each in storages for each in (place.storage, *self.beside.get(place, ())))

    def place(self, storage: str, node: str) -> Place:
        """Returns the place that a storage's name means on a node."""
        return Place(storage, "" if storage in self.shared else node)


def _places(storage: StorageEntry, nodes: Sequence[str]) -> Iterator[tuple[Place, list[str]]]:
    holders = [node for node in nodes if not storage.nodes or node in storage.nodes]
    if storage.shared:
        yield Place(storage.id), holders
    else:
        yield from ((Place(storage.id, node), [node]) for node in holders)


def _newest(
    place: Place, holders: Sequence[str], lists: Mapping[str, Mapping[str, BackupList]], nodes: Nodes
) -> BackupList | Silence:
    if place.storage in nodes.unshared:  # one node's list says nothing about the others' folders
        return Silence.UNSHARED
    if not (online := [node for node in holders if node in nodes.online]):
        return Silence.OFFLINE if place.node else Silence.UNREACHABLE
    answers = {node: nodes.answering.get((place.storage, node)) for node in online}
    if not (reaching := [node for node in online if answers[node]]):
        return Silence.UNREACHABLE if False in answers.values() else Silence.UNLISTED
    found = (each for node in reaching if (each := lists.get(node, {}).get(place.storage)))
    if (newest := max(found, key=lambda each: each.at, default=None)) is None:
        return Silence.UNLISTED
    return Silence.UNREACHABLE if newest.entries is None else newest


def lister_of(storage: str, candidates: Iterable[str]) -> str:
    """Returns the node that lists a shared storage, or "". Each storage prefers other nodes."""
    return min(candidates, key=lambda node: (zlib.crc32(f"{storage}/{node}".encode()), node), default="")
