"""Finds the backups among the snapshots of a restic repository. Does no I/O.

A backup consists of one *data snapshot* and one or more *records*. A record is a tiny snapshot that carries
the backup's metadata in a tag. The first record says that the backup is complete, and that its data was read
back as a check. Later records change the backup's notes, or protect the backup.

Records are added instead of edited, because restic needs an exclusive lock to edit or forget a snapshot.
Adding a snapshot works even while other nodes write their backups.

No added snapshot hides a backup, because an intruder can add any snapshot on an append-only server.

Before a repair sets an unreadable snapshot aside, it adds a *stand-in* record to each backup that the
snapshot may have belonged to. A stand-in counts until that snapshot can be read again, or until a
user decides anew whether the backup is pinned.

Data without a record is garbage only for the node that knows that it has not completed that backup. To all
others, the record may have vanished.

**The tags are a stored format.** Add fields, but never rename or remove one.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import quote, unquote

import msgspec

from kvorum.storage import prune
from kvorum.storage.model import Made, Verification

_DATA_PREFIX, _RECORD_PREFIX = "kvorum-data=", "kvorum-record="
_PART = "-part-"
_REPAIRED = "repaired"
_SET_ASIDE_PREFIX = "kvorum-set-aside="
_STAND_IN = -1


class SnapshotRow(msgspec.Struct, frozen=True, dict=True):
    """A row of ``restic snapshots --json``. It parses its tags once, because it serves many catalogs."""

    id: str
    time: datetime.datetime
    tags: tuple[str, ...] = ()
    original: str = ""
    """The id of the snapshot from which restic has made this one."""

    @functools.cached_property
    def records(self) -> tuple[Record | None, ...]:
        """The records in the tags. One that can't be decoded is ``None``."""
        return tuple(_decoded(tag) for tag in self.tags if tag.startswith(_RECORD_PREFIX))

    @functools.cached_property
    def data(self) -> tuple[str, str, int] | None:
        """(backup key, backup name, guest id) for a data snapshot, or ``None`` for other snapshots."""
        key = next((tag.removeprefix(_DATA_PREFIX) for tag in self.tags if tag.startswith(_DATA_PREFIX)), "")
        for tag in self.tags if key else ():
            if (parsed := prune.parse_backup_name(f":{tag}")) is not None:
                return key, tag, parsed[1]
        return None


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A change to a backup's metadata. A field that is ``None`` leaves the earlier value unchanged."""

    key: str
    """The backup's key, which links this record to the data snapshot.

    The key is the id of the backup's ``PointInTime``. A snapshot id would not work, because ``restic copy``
    changes snapshot ids.
    """
    number: int = 0
    """The record's sequence number within its backup.

    Records can't be ordered by their times, because the nodes' clocks may differ.
    """
    size: int | None = None
    """The size of the disks in bytes."""
    added: int | None = None
    """The number of bytes that the backup has added to the repository."""
    notes: str | None = None
    protected: bool | None = None
    verification: Verification | None = None
    removed: bool | None = None
    """Kvorum 0.5 sets this before it forgets the data. The backup is listed as long as its data exists."""
    identity: str | None = None
    """The identity of the backup's VM (``storage.identities``)."""
    suspects: tuple[str, ...] | None = None
    """``Verification.damaged`` of removed backups, with which this one may share its data."""
    made: Made | None = None
    lost: tuple[str, ...] | None = None
    """In a stand-in, the ids of the unreadable snapshots."""
    settled: tuple[str, ...] | None = None
    """The ``lost`` snapshots whose pin no longer matters."""

    @property
    def tag(self) -> str:
        """The record as a restic tag. It is percent-encoded, because tags can't contain commas."""
        return _RECORD_PREFIX + quote(msgspec.json.encode(self), safe="")


_Records = Mapping[str, Sequence[tuple[str, Record]]]


@dataclass(frozen=True, slots=True)
class Backup:
    """A complete backup."""

    name: str
    """The backup's volume id, without the ``STORAGE:`` prefix."""
    vmid: int
    snapshot: SnapshotRow
    state: Record
    """The backup's current metadata: all its records merged."""
    records: tuple[str, ...] = ()
    """The snapshot ids of its records."""

    @property
    def is_repaired(self) -> bool:
        """Whether restic has written the snapshot anew, without its lost data."""
        return _REPAIRED in self.snapshot.tags


@dataclass(frozen=True, slots=True)
class Part:
    """A data snapshot with the pieces that a copy has got so far. The next attempt goes on from there."""

    name: str
    origin: str
    """The mark of the storage from which the copy comes."""
    number: int
    snapshot: str


@dataclass(frozen=True, slots=True)
class Catalog:
    """The backups in a repository, and the snapshots to clean up. Other programs' snapshots are ignored."""

    backups: tuple[Backup, ...] = ()
    """The complete backups, oldest first."""
    garbage: tuple[str, ...] = ()
    """The ids of the snapshots that are no longer needed."""
    parts: tuple[Part, ...] = ()
    unreadable: tuple[str, ...] = ()
    """The ids of the snapshots that can't be read, and that no repair has finished setting aside."""
    unrecorded: tuple[Backup, ...] = ()
    """While any are unreadable, the data snapshots without a record."""
    stand_ins: tuple[Record, ...] = ()
    """The records that a repair must add before it sets the unreadable snapshots aside."""
    begun: frozenset[str] = frozenset()
    """The keys of all data snapshots without a record."""

    def without(self, removed: Collection[str]) -> Catalog:
        """Returns the catalog in which the backups with these data snapshots are garbage, unless pinned."""
        if self.unreadable or not removed:
            return self
        gone = [each for each in self.backups if each.snapshot.id in removed and not each.state.protected]
        gone_ids = {each.snapshot.id for each in gone}
        left = tuple(each for each in self.backups if each.snapshot.id not in gone_ids)
        needed = {id for each in left for id in each.records}
        ids = (id for each in gone for id in (each.snapshot.id, *each.records) if id not in needed)
        return replace(self, backups=left, garbage=(*self.garbage, *dict.fromkeys(ids)))

    def without_interrupted(self, is_interrupted: Callable[[str], bool]) -> Catalog:
        """Returns the catalog in which the data that never had a record is garbage, by its key."""
        ids = [
            each.snapshot.id for each in self.backups if not each.records and is_interrupted(each.state.key)
        ]
        return self.without(ids) if ids else self

    def until(self, time: float) -> Catalog:
        """Returns the catalog without the backups that are dated after a Unix time."""
        return replace(self, backups=tuple(b for b in self.backups if b.snapshot.time.timestamp() <= time))

    def replaced(self, known: Collection[str]) -> list[str]:
        """Returns the snapshots for which a repair has written new ones. ``known`` are older repairs."""
        new = [each for each in self.backups if each.is_repaired and each.snapshot.id not in known]
        originals = {each.snapshot.original for each in new}
        return [each.snapshot.id for each in self.backups if each.snapshot.id in originals]

    def last_part(self, name: str, origin: str) -> str:
        """Returns the snapshot from which the copy of a backup can go on, or ""."""
        own = (each for each in self.parts if (each.name, each.origin) == (name, origin))
        return max(((each.number, each.snapshot) for each in own), default=(0, ""))[1]

    def damage(self, vmid: int) -> list[str]:
        """Returns ``Verification.damaged`` of what has turned up since a guest's newest backup began."""
        own = [each for each in self.backups if each.vmid == vmid]
        inherited = (own[-1].state.suspects or ()) if own else ()
        return [*inherited] + [
            found.damaged
            for each in own
            if (found := each.state.verification) is not None and found.damaged is not None
            if each is own[-1] or found.time >= int(own[-1].snapshot.time.timestamp())
        ]

    def named(self, name: str) -> Backup | None:
        """Returns the backup with this name."""
        return next((backup for backup in reversed(self.backups) if backup.name == name), None)

    def newest(self, vmid: int) -> Backup | None:
        """Returns the newest backup of a guest."""
        return next((backup for backup in reversed(self.backups) if backup.vmid == vmid), None)


def data_tags(key: str, name: str) -> list[str]:
    """Returns the tags for the snapshot that holds a backup's data.

    ``name`` is the backup's name, and ``key`` links the snapshot to the backup's records (``Record.key``).
    """
    return [name, _DATA_PREFIX + key]


def part_tags(origin: str, number: int, name: str) -> list[str]:
    """Returns the tags for the snapshot of a ``Part``. No record has its key."""
    return data_tags(f"{origin}{_PART}{number}", name)


def set_aside_tag(snapshot: str) -> str:
    """Returns the tag which says that an unreadable snapshot is gone, and that its data is kept."""
    return _SET_ASIDE_PREFIX + snapshot


class _Id(msgspec.Struct):
    id: str


def ids_of(text: str) -> set[str]:
    """Returns all ids in the output of ``restic snapshots --json``. Raises ``msgspec.MsgspecError``."""
    return {row.id for row in msgspec.json.decode(text, type=list[_Id] | None) or ()}


def rows_of(text: str) -> list[SnapshotRow]:
    """Parses ``restic snapshots --json``. Raises ``msgspec.MsgspecError``.

    A snapshot with an impossible time is left out, because it must not hide the others.
    """
    rows = []
    for raw in msgspec.json.decode(text, type=list[msgspec.Raw] | None) or ():
        with contextlib.suppress(msgspec.ValidationError):
            row = msgspec.json.decode(raw, type=SnapshotRow)
            rows += [row] if row.time.tzinfo and row.time.year in prune.YEARS else []
    return rows


def catalog_of(snapshots: Sequence[SnapshotRow], skipped: Collection[str] = ()) -> Catalog:
    """Returns the backups among a repository's snapshots. Of two with one name, the older gets a suffix.

    ``skipped`` are the ids of the snapshots that restic could not load.
    """
    records, undecoded = _records(snapshots)
    readable = {row.id for row in snapshots} - undecoded
    backups: dict[str, Backup] = {}
    unfinished: list[tuple[SnapshotRow, str, str, int]] = []
    for snapshot in sorted(snapshots, key=lambda row: (row.time, row.id), reverse=True):
        if (data := snapshot.data) is None:
            continue
        key, name, vmid = data
        if key not in records:
            unfinished.append((snapshot, key, name, vmid))
            continue
        name = f"{name}-{snapshot.id[:8]}" if name in backups else name
        ids = tuple(id for id, _ in records[key])
        state = _merged(key, records[key], readable)
        if _REPAIRED in snapshot.tags:
            at, text = int(snapshot.time.timestamp()), "some of its pieces are lost"
            lost = Verification(state="failed", time=at, text=text, damaged="")
            state = msgspec.structs.replace(state, verification=lost)
        backups[name] = Backup(name, vmid, snapshot, state, ids)
    newest = {each.vmid: each.snapshot.time for each in reversed(backups.values())}
    garbage, parts, doubtful = list[str](), list[Part](), dict[str, Backup]()
    for snapshot, key, name, vmid in unfinished:
        origin, _, number = key.partition(_PART)
        is_overtaken = vmid in newest and newest[vmid] > snapshot.time
        if is_overtaken and not number:  # otherwise it may still be written
            state = Record(key=key, lost=(f"{key}/0",), verification=_without_record(snapshot))
            name = f"{name}-{snapshot.id[:8]}" if name in backups else name
            doubtful[name] = Backup(name, vmid, snapshot, state)
        elif is_overtaken or (number and name in backups):
            garbage.append(snapshot.id)
        elif number.isdecimal():
            parts.append(Part(name, origin, int(number), snapshot.id))
    used = {each.state.key for each in backups.values()}
    for key in sorted(records.keys() - used):  # Kvorum 0.5 forgets the records of a removed backup last
        garbage += [id for id, _ in records[key]] if any(each.removed for _, each in records[key]) else []
    begun = frozenset(key for _, key, _, _ in unfinished)
    catalog = Catalog(tuple(reversed(backups.values())), tuple(garbage), tuple(parts), begun=begun)
    tags = {tag for row in snapshots for tag in row.tags}
    set_aside = {id for pairs in records.values() for _, each in pairs for id in each.lost or ()} - readable
    if not (unreadable := {*skipped, *undecoded, *(id for id in set_aside if set_aside_tag(id) not in tags)}):
        listed = sorted((*doubtful.values(), *catalog.backups), key=lambda each: each.snapshot.time)
        return replace(catalog, backups=tuple(listed))
    unrecorded = tuple(
        Backup(name, vmid, row, Record(key=key)) for row, key, name, vmid in unfinished if _PART not in key
    )
    catalog = replace(catalog, garbage=(), unreadable=tuple(sorted(unreadable)), unrecorded=unrecorded)
    return replace(catalog, stand_ins=_stand_ins(catalog, records, tuple(sorted(unreadable - set_aside))))


def _stand_ins(catalog: Catalog, records: _Records, lost: tuple[str, ...]) -> tuple[Record, ...]:
    """Returns a stand-in for each backup to which the ``lost`` snapshots may have belonged.

    A lost last record leaves no gap. So all backups get one, unless the gaps explain the loss.
    """
    numbers = {key: {each.number for _, each in pairs if not each.lost} for key, pairs in records.items()}
    earlier = {key for key, pairs in records.items() if any(each.lost for _, each in pairs)}
    data = {each.state.key: each for each in (*catalog.backups, *catalog.unrecorded)}
    gaps = {key for key, own in numbers.items() if key not in data or len(own) <= max(own, default=0)}
    gaps |= data.keys() - numbers.keys()
    stand_ins = []
    for key in sorted(gaps if len(gaps - earlier) == len(lost) else {*gaps, *data}) if lost else ():
        failed = _without_record(data[key].snapshot) if key in data and not numbers.get(key) else None
        stand_ins.append(Record(key=key, number=_STAND_IN, lost=lost, verification=failed))
    return tuple(stand_ins)


def _without_record(data: SnapshotRow) -> Verification:
    """The backup may have been interrupted, or failed its check."""
    return Verification(
        state="failed", time=int(data.time.timestamp()), text="its record is lost", damaged=""
    )


def _records(snapshots: Iterable[SnapshotRow]) -> tuple[_Records, set[str]]:
    """Returns the records found in the snapshots' tags, and the snapshots whose records can't be decoded.

    The records are grouped by their backup's key, as pairs of (snapshot id, record).
    """
    records = defaultdict[str, list[tuple[str, Record]]](list)
    undecoded = set()
    for snapshot in snapshots:
        for record in snapshot.records:
            if record is None:
                undecoded.add(snapshot.id)
            else:
                records[record.key].append((snapshot.id, record))
    return records, undecoded


def _decoded(tag: str) -> Record | None:
    try:
        return msgspec.json.decode(unquote(tag.removeprefix(_RECORD_PREFIX)), type=Record)
    except msgspec.MsgspecError:
        return None


def _merged(key: str, records: Sequence[tuple[str, Record]], readable: set[str]) -> Record:
    if len(records) == 1 and (only := records[0][1]).number == 0 and only.lost is None:
        return only  # as for most backups
    state = Record(key=key)
    # A record that has vanished has left no id, so the key and its number stand for it.
    numbers = {each.number for _, each in records}
    lost = {f"{key}/{number - 1}" for number in numbers if number > 0 and number - 1 not in numbers}
    for _, record in sorted(records, key=lambda pair: (pair[1].number, pair[0])):
        if record.lost and readable.issuperset(record.lost):
            continue
        lost = lost.union(record.lost or ()).difference(record.settled or ())
        changes = {name: value for name, value in msgspec.structs.asdict(record).items() if value is not None}
        state = msgspec.structs.replace(state, **changes)
    return msgspec.structs.replace(state, lost=tuple(sorted(lost)) or None)
