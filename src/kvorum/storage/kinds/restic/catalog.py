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
from kvorum.storage.model import Verification

_DATA_PREFIX, _RECORD_PREFIX = "kvorum-data=", "kvorum-record="


class SnapshotRow(msgspec.Struct, frozen=True):
    """A row of ``restic snapshots --json``."""

    id: str
    time: datetime.datetime
    tags: tuple[str, ...] = ()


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
    identity: str | None = None
    """The identity of the backup's VM (``storage.identities``)."""

    @property
    def tag(self) -> str:
        """The record as a restic tag. It is percent-encoded, because tags can't contain commas."""
        return _RECORD_PREFIX + quote(msgspec.json.encode(self), safe="")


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
    obsolete_records: tuple[str, ...] = ()
    """The snapshot ids of the removed backups' records.

    Run ``restic forget`` on ``garbage`` first, then on these records. In the opposite order, a removed backup
    could reappear.
    """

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


def catalog_of(snapshots: Sequence[SnapshotRow]) -> Catalog:
    """Returns the backups among a repository's snapshots."""
    records, all_decoded = _records(snapshots)
    states = {key: _merged(key, backup_records) for key, backup_records in records.items()}
    # If one node removes a backup while another protects it, the protection wins.
    removed = {key for key, state in states.items() if state.removed and not state.protected}
    backups: list[Backup] = []
    garbage: list[str] = []
    vmids_with_newer_backup: set[int] = set()
    for snapshot in sorted(snapshots, key=lambda row: (row.time, row.id), reverse=True):
        if (data := _parse_data_tags(snapshot)) is None:
            continue
        key, name, vmid = data
        if key in removed or (key not in states and vmid in vmids_with_newer_backup and all_decoded):
            garbage.append(snapshot.id)
        elif key in states:
            backups.append(Backup(name, vmid, snapshot, states[key]))
            vmids_with_newer_backup.add(vmid)
    obsolete_records = sorted(id for key in removed for id, _ in records[key])
    return Catalog(tuple(reversed(backups)), tuple(garbage), tuple(obsolete_records))


def _records(snapshots: Iterable[SnapshotRow]) -> tuple[dict[str, list[tuple[str, Record]]], bool]:
    """Returns the records found in the snapshots' tags, and whether every record could be decoded.

    The records are grouped by their backup's key, as pairs of (snapshot id, record).
    """
    records, all_decoded = defaultdict[str, list[tuple[str, Record]]](list), True
    for snapshot in snapshots:
        for tag in (tag for tag in snapshot.tags if tag.startswith(_RECORD_PREFIX)):
            try:
                record = msgspec.json.decode(unquote(tag.removeprefix(_RECORD_PREFIX)), type=Record)
                records[record.key].append((snapshot.id, record))
            except msgspec.MsgspecError:
                all_decoded = False
    return records, all_decoded


def _merged(key: str, records: Iterable[tuple[str, Record]]) -> Record:
    state = Record(key=key)
    for _, record in sorted(records, key=lambda pair: (pair[1].number, pair[0])):
        changes = {name: value for name, value in msgspec.structs.asdict(record).items() if value is not None}
        # A record with a higher number cancels an earlier removal. Its writer could still see the backup,
        # so the removal had not taken effect.
        removed = record.removed or (state.removed and record.number == state.number)
        state = msgspec.structs.replace(state, **{**changes, "removed": removed})
    return state


def _parse_data_tags(snapshot: SnapshotRow) -> tuple[str, str, int] | None:
    """Returns (backup key, backup name, guest id) for a data snapshot, or ``None`` for other snapshots."""
    key = next((tag.removeprefix(_DATA_PREFIX) for tag in snapshot.tags if tag.startswith(_DATA_PREFIX)), "")
    for tag in snapshot.tags if key else ():
        if (parsed := prune.parse_backup_name(f":{tag}")) is not None:
            return key, tag, parsed[1]
    return None
