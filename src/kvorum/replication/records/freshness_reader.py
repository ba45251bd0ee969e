"""Reads the freshness of replicas from the store.

Any node can do so, also after the guest's node has died: the targets announce their restore points, and the
``Mark`` of a stopped guest is a file.
"""

from __future__ import annotations

import contextlib
import math
import time
import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo, MemoEach
from kvorum.core.reconciler import Source
from kvorum.guests.model import disk_ids
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import local_disks
from kvorum.replication.records import announcement, contents, failover, primary, reports
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.records.contents import Announced, Needs
from kvorum.replication.records.freshness import Freshness, Guest, Mark, judge, mark_path
from kvorum.store import VALUE_BYTES, File, Store, absences

ERRORS_KEY = "replication-errors"
"""The key under which a node publishes the errors of its failing jobs."""
CATCH_UP_KEY = "replication-catch-up"
"""The key under which a node publishes the percentage of each job that is catching up."""
ERROR_CHARACTERS = 300

_Published = tuple[tuple[str, bytes], ...]
_Inputs = tuple[File, frozenset[str], File | None, str]
"""A guest's configuration, the shared storages, the file with the ids of its disks, and its token."""


class _Disks(NamedTuple):
    needs: Needs | None
    excluded: tuple[str, ...]


class _News(NamedTuple):
    """What the nodes have published, and which of them are there."""

    copies: Mapping[int, Mapping[str, Sequence[Announced]]]
    errors: Mapping[str, Mapping[str, str]]
    catch_ups: Mapping[str, Mapping[str, int]]
    has_refusals: bool
    online: Collection[str]
    resting: Mapping[str, absences.Absence]


class FreshnessReader:
    """Tells how fresh each replica is. It caches what it parses, so keep it for repeated calls."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._disks: MemoEach[int, _Inputs, _Disks] = MemoEach(_disks)
        self._copies = Memo(_copies_by_guest)
        self._errors = Memo(_decode_errors)
        self._catch_ups = Memo(_decode_catch_ups)
        self._jobs = Memo(_jobs_by_guest)
        self._paths: Memo[int, Mapping[str, str]] = Memo(self._read_paths)
        self._judged: MemoEach[int, tuple[Guest, int], tuple[Freshness, ...]] = MemoEach(
            lambda vmid, inputs: judge(*inputs)
        )
        self._held: _News | None = None

    def sources(self) -> list[Source]:
        """Returns the sources of the events that can change a replica's state, apart from its age."""
        keys = (*announcement.KEYS, announcement.REFUSALS_KEY, ERRORS_KEY, CATCH_UP_KEY, reports.KEY)
        return [self._store.watch, self._store.watch_membership, *map(self._store.on_published, keys)]

    def _read_paths(self, version: int) -> Mapping[str, str]:
        paths = self._store.guests()
        vmids = set(map(int, paths))
        self._disks.keep_only(vmids)
        self._judged.keep_only(vmids)
        return paths

    def of(self, vmid: int, now: float | None = None) -> tuple[Freshness, ...]:
        """Returns the state of each job's replica, followed by the guest's replicas without a job."""
        return self.of_each([vmid], now)[vmid]

    def of_each(self, vmids: Collection[int], now: float | None = None) -> dict[int, tuple[Freshness, ...]]:
        """Like ``of``, for many guests. It reads the published values only once."""
        now = time.time() if now is None else now
        all_jobs, copies = self._jobs.of(jobs(self._store)), self.copies()
        found: dict[int, tuple[Freshness, ...]] = dict.fromkeys(vmids, ())
        if not (replicated := [vmid for vmid in vmids if vmid in all_jobs or vmid in copies]):
            return found
        news = self._held or self._news(now)
        for vmid in replicated:
            guest = self._guest(vmid, all_jobs.get(vmid, []), news)
            found[vmid] = self._judged.of(vmid, (guest, math.ceil(now)))  # jobs are due at whole seconds
        return found

    @contextlib.contextmanager
    def holding(self) -> Iterator[None]:
        """Read the published values once for all calls in the context, which must not wait for anything."""
        before, self._held = self._held, self._news(time.time())
        try:
            yield
        finally:
            self._held = before

    def _news(self, now: float) -> _News:
        store = self._store
        return _News(
            self.copies(),
            self._errors.of(self._published(ERRORS_KEY)),
            self._catch_ups.of(self._published(CATCH_UP_KEY)),
            bool(store.published(announcement.REFUSALS_KEY)),
            store.membership.online,
            {node: each for node, each in absences.read_all(store).items() if each.back or each.excuses(now)},
        )

    def _guest(self, vmid: int, guest_jobs: Sequence[Job], news: _News) -> Guest:
        store, (node, disks, type) = self._store, self._source(vmid)
        # The guest's node runs a job, and the target removes it.
        errors = {
            job.id: news.errors.get(job.target if job.removing else node, {}).get(job.id, "")
            for job in guest_jobs
        }
        return Guest(
            vmid, node, disks.needs, disks.excluded, guest_jobs, news.copies.get(vmid, {}),
            read_mark(store, vmid), errors, news.online,
            announcement.refusals(store, vmid) if news.has_refusals else {}, primary.stored(store, vmid),
            reports.of_node(store, node) if any(job.is_sync for job in guest_jobs) else {}, type,
            news.catch_ups.get(node, {}), is_stale=not store.membership.quorate, absences=news.resting,
        )  # fmt: skip

    def _source(self, vmid: int) -> tuple[str, _Disks, GuestType]:
        """Returns the node that has a guest's disks, these disks, and the guest's type."""
        store = self._store
        path = self._paths.of(store.version).get(str(vmid))
        type = GuestType.of_path(path or "")
        if path is None or (file := store.read(path)) is None:
            return "", _Disks(None, ()), type
        shared, record = contents.read_shared_storages(store), failover.unfinished(store, vmid)
        token = contents.token_of(store, type, vmid)
        disks = self._disks.of(vmid, (file, shared, store.read(disk_ids.path(vmid)), token))
        return record.source if record is not None else path.split("/")[1], disks, type

    def copies(self) -> Mapping[int, Mapping[str, Sequence[Announced]]]:
        """Returns the restore points that the nodes announce, by guest and node."""
        return self._held.copies if self._held else self._copies.of(announcement.published(self._store))

    def of_job(self, job: Job, now: float | None = None) -> Freshness | None:
        """Returns the state of the replica on a job's target, or ``None`` if the job no longer exists."""
        return self.on_node(job.id, job.target, now)

    def on_node(self, job: str, node: str, now: float | None = None) -> Freshness | None:
        """Returns the state of a job's replica on a node, or ``None`` if it neither has nor gets one."""
        states = self.of(int(job.partition("-")[0]), now)
        return next((state for state in states if (state.job, state.node) == (job, node)), None)

    def _published(self, key: str) -> _Published:
        return tuple(sorted(self._store.published(key).items()))


def read_mark(store: Store, vmid: int) -> Mark | None:
    """Returns a guest's mark, or ``None`` if there is none or it can't be read."""
    file = store.read(mark_path(vmid))
    return None if file is None else lenient.from_json(file.data, Mark)


def encode_errors(errors: Mapping[str, str]) -> bytes:
    """Returns the value for ``ERRORS_KEY``. The texts are shortened until the value fits."""
    length = ERROR_CHARACTERS
    while True:
        data = zlib.compress(msgspec.msgpack.encode({id: text[:length] for id, text in errors.items()}))
        if len(data) <= VALUE_BYTES or length == 1:
            return data
        length //= 2


def _decode_errors(published: _Published) -> dict[str, dict[str, str]]:
    return lenient.by_node(dict(published), lenient.from_compressed, dict[str, str])


def _decode_catch_ups(published: _Published) -> dict[str, dict[str, int]]:
    percents = {}
    for node, data in published:
        with contextlib.suppress(msgspec.MsgspecError):
            percents[node] = msgspec.msgpack.decode(data, type=dict[str, int])
    return percents


def _copies_by_guest(published: _Published) -> dict[int, dict[str, list[Announced]]]:
    by_guest: dict[int, dict[str, list[Announced]]] = {}
    for node, copies in announcement.decode(published).items():
        for copy in copies:
            by_guest.setdefault(copy.vmid, {}).setdefault(node, []).append(copy)
    return by_guest


def _jobs_by_guest(all_jobs: Mapping[str, Job]) -> dict[int, list[Job]]:
    by_guest: dict[int, list[Job]] = {}
    for job in all_jobs.values():
        by_guest.setdefault(job.vmid, []).append(job)
    return by_guest


def _disks(vmid: int, inputs: _Inputs) -> _Disks:
    file, shared, ids, token = inputs
    try:
        config = parse_config(vmid, file.text, file.path)
        excluded = [
            key
            for key, disk in local_disks(config, shared).items()
            if not disk.flag("replicate", True) or is_foreign(vmid, disk)
        ]
        replicated = config.edit({}, frozenset(excluded)) if excluded else config
    except KvorumError:
        return _Disks(None, ())
    return _Disks(contents.needs(replicated, shared, disk_ids.parse(ids), token), tuple(excluded))
