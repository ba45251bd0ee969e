"""Finds the backups among the snapshots of a restic repository. Does no I/O.

A backup consists of one *data snapshot* and one or more *records*. A record is a tiny snapshot that carries
the backup's metadata in a tag. The first record says that the backup is complete, and that its data was read
back as a check. Later records change the backup's notes, protect the backup, or mark it as removed.

Records are added instead of edited, because restic needs an exclusive lock to edit or forget a snapshot.
Adding a snapshot works even while other nodes write their backups.

**The tags are a stored format.** Add fields, but never rename or remove one.
"""

from __future__ import annotations

import datetime
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from urllib.parse import quote, unquote

import msgspec

from kvorum.storage import prune
from kvorum.storage.kind import Verification

_DATA, _RECORD = "kvorum-data=", "kvorum-record="


class SnapshotRow(msgspec.Struct, frozen=True):
    """A row of ``restic snapshots --json``."""

    id: str
    time: datetime.datetime
    tags: tuple[str, ...] = ()


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A change to a backup's metadata. A field that is ``None`` leaves the earlier value unchanged."""

    key: str
    """The id that links this record to the backup's data snapshot, which has the same id in a tag.

    The id is that of the ``PointInTime`` from which the backup was made. restic's own snapshot id can't serve
    as the link, because ``restic copy`` changes it.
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

    @property
    def tag(self) -> str:
        """The record as a restic tag. It is percent-encoded, because tags can't contain commas."""
        return _RECORD + quote(msgspec.json.encode(self), safe="")


@dataclass(frozen=True, slots=True)
class Backup:
    """A complete backup."""

    name: str
    """The backup's volume id, without the ``STORAGE:`` prefix."""
    vmid: int
    snapshot: SnapshotRow
    state: Record
    """The backup's current metadata: all its records merged."""


@dataclass(frozen=True, slots=True)
class Catalog:
    """The backups in a repository, and the snapshots to clean up. Other programs' snapshots are ignored."""

    backups: tuple[Backup, ...] = ()
    """The complete backups, oldest first."""
    garbage: tuple[str, ...] = ()
    """The ids of the data snapshots that are no longer needed.

    This is the data of removed backups. The data of an interrupted backup is included too, once its guest has
    a newer complete backup.
    """
    spent: tuple[str, ...] = ()
    """The ids of the record snapshots that belong to removed backups.

    Run ``restic forget`` on the snapshots in ``garbage`` first, and on these afterwards. In the opposite
    order, a removed backup could reappear.
    """

    def named(self, name: str) -> Backup | None:
        """Returns the backup with this name."""
        return next((each for each in reversed(self.backups) if each.name == name), None)

    def newest(self, vmid: int) -> Backup | None:
        """Returns the newest backup of a guest."""
        return next((each for each in reversed(self.backups) if each.vmid == vmid), None)


def data_tags(key: str, name: str) -> list[str]:
    """Returns the tags of a data snapshot."""
    return [name, _DATA + key]


def catalog_of(snapshots: Sequence[SnapshotRow]) -> Catalog:
    """Returns the backups among a repository's snapshots."""
    records, all_read = _records(snapshots)
    states = {key: _merged(key, found) for key, found in records.items()}
    # If one node removes a backup while another protects it, the protection wins.
    removed = {key for key, state in states.items() if state.removed and not state.protected}
    backups: list[Backup] = []
    garbage: list[str] = []
    followed: set[int] = set()
    for snapshot in sorted(snapshots, key=lambda each: (each.time, each.id), reverse=True):
        if (data := _data(snapshot)) is None:
            continue
        key, name, vmid = data
        if key in removed or (key not in states and vmid in followed and all_read):
            garbage.append(snapshot.id)
        elif key in states:
            backups.append(Backup(name, vmid, snapshot, states[key]))
            followed.add(vmid)
    spent = sorted(id for key in removed for id, _ in records[key])
    return Catalog(tuple(reversed(backups)), tuple(garbage), tuple(spent))


def _records(snapshots: Iterable[SnapshotRow]) -> tuple[dict[str, list[tuple[str, Record]]], bool]:
    """Returns the records found in the snapshots' tags, and whether every record could be decoded.

    The records are grouped by their backup's key, as pairs of (snapshot id, record).
    """
    found, all_read = defaultdict[str, list[tuple[str, Record]]](list), True
    for snapshot in snapshots:
        for tag in (tag for tag in snapshot.tags if tag.startswith(_RECORD)):
            try:
                record = msgspec.json.decode(unquote(tag.removeprefix(_RECORD)), type=Record)
                found[record.key].append((snapshot.id, record))
            except msgspec.MsgspecError:
                all_read = False
    return found, all_read


def _merged(key: str, records: Iterable[tuple[str, Record]]) -> Record:
    state = Record(key=key)
    for _, record in sorted(records, key=lambda each: (each[1].number, each[0])):
        changes = {name: value for name, value in msgspec.structs.asdict(record).items() if value is not None}
        # A record with a higher number cancels an earlier removal. Its writer could still see the backup,
        # so the removal had not taken effect.
        removed = record.removed or (state.removed and record.number == state.number)
        state = msgspec.structs.replace(state, **{**changes, "removed": removed})
    return state


def _data(snapshot: SnapshotRow) -> tuple[str, str, int] | None:
    """Returns (backup key, backup name, guest id) for a data snapshot, or ``None`` for other snapshots."""
    key = next((tag.removeprefix(_DATA) for tag in snapshot.tags if tag.startswith(_DATA)), "")
    for tag in snapshot.tags if key else ():
        if (named := prune.parse_backup_name(f":{tag}")) is not None:
            return key, tag, named[1]
    return None
