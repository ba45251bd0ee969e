"""Withdraws all trust that rests on a write-intent log of Kvorum 0.5, so that the next run compares.

After a crash, 0.5 has estimated a disk's changes from such a log, which can miss writes. An estimate that no
run has used yet is in the guest's tracked changes. A replica that was updated by one has ``asked_for`` in its
entry of verifications, or a verification under way that is not marked as routine.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import msgspec

from kvorum.core import durable, lenient
from kvorum.guests.model.registry import Registry
from kvorum.guests.qemu.tracking import tracker
from kvorum.guests.qemu.tracking.record import REPLICATION, reader_of
from kvorum.replication.records import primary, verified
from kvorum.replication.records.freshness import Mark, mark_path
from kvorum.store import Edit, File, Store


class _Changes(msgspec.Struct):
    is_estimate: bool = False


class _Track(msgspec.Struct):
    since: dict[str, _Changes] = {}


class _Tracked(msgspec.Struct):
    disks: dict[str, _Track] = {}


class _Entry(msgspec.Struct):
    asked_for: float = 0.0
    positions: dict[str, int] | None = None
    is_routine: bool = False

    @property
    def is_doubtful(self) -> bool:
        return bool(self.asked_for) or (self.positions is not None and not self.is_routine)


def _doubtful_jobs(entries: File | None) -> set[str]:
    by_job = entries and lenient.from_json(entries.data, dict[str, _Entry])
    return {job for job, entry in (by_job or {}).items() if entry.is_doubtful}


def forget_bases(store: Store, state: Path) -> None:
    """Remove the logs, and take their bases from the readers that rely on one."""
    for path in (state / tracker.FOLDER).glob(f"*/{tracker.RECORD}"):
        jobs = _doubtful_jobs(store.read(f"{verified.FOLDER}/{path.parent.name}"))
        estimated = _readers_with_estimates(path)
        if not (jobs or estimated):
            continue
        record = tracker.read_record(path)
        disks = {
            key: track.losing(estimated.get(key, set()) | {REPLICATION + job for job in jobs})
            for key, track in record.disks.items()
        }
        tracker.write_record(path.parent, msgspec.structs.replace(record, disks=disks))
    for log in (state / tracker.FOLDER).glob("*/*-*"):
        durable.remove(log)


def _readers_with_estimates(path: Path) -> dict[str, set[str]]:
    """Returns the readers that have an estimate among their bases, by disk."""
    tracked = None
    with contextlib.suppress(OSError):  # the tracker takes nothing from a record that it can't read
        if b'"is_estimate"' in (data := path.read_bytes()):
            tracked = lenient.from_json(data, _Tracked)
    return {
        key: {reader_of(base) for base, changes in track.since.items() if changes.is_estimate}
        for key, track in (tracked or _Tracked()).disks.items()
    }


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields a change for each guest of this node that has a doubtful replica.

    Another node's guest waits for that node, which must run ``forget_bases`` first.
    """
    for name in store.names(verified.FOLDER):
        is_doubtful = name.isdecimal() and _doubtful_jobs(store.read(f"{verified.FOLDER}/{name}"))
        if is_doubtful and Registry(store).exists(int(name)):
            yield partial(_withdraw, vmid=int(name))


def _withdraw(edit: Edit, vmid: int) -> None:
    """Forget each claim that a doubtful replica lacks nothing. The job's next run makes it again."""
    jobs = _doubtful_jobs(edit.original(f"{verified.FOLDER}/{vmid}"))
    if not jobs:
        return

    file = edit.original(mark_path(vmid))
    mark = None if file is None else lenient.from_json(file.data, Mark)
    if mark is not None and mark.until is None:
        edit.write(mark_path(vmid), msgspec.json.encode(msgspec.structs.replace(mark, until=0.0)))

    record = primary.stored(edit.store, vmid)
    if record is not None and record.in_sync is not None and record.in_sync.name in jobs:
        primary.apply(edit, vmid, lambda record: record.doubted())

    # The run's comparison stands in for the verification. Writing an entry also drops its ``asked_for``.
    for job in jobs:
        verified.change(edit, vmid, job, positions=None)
