"""Gathers the facts for the guests' verdicts.

    for vmid, verdict in verdicts.of([100, 101], voters).items():
        print(vmid, verdict.level)

Everything comes from the store's memory. So any node can judge any guest, and asks no storage and no node.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from kvorum.api.tasks import scheduler
from kvorum.backup.jobs import backup_jobs, coverage, overdue
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.cluster import planned
from kvorum.cluster.quorum import Shape
from kvorum.core import clock
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo, MemoEach
from kvorum.guests.model import replaced_disks, waivers
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import owners
from kvorum.guests.placement import offers
from kvorum.ha.model import Request, vmid_of
from kvorum.ha.outlook.admission import Outlook
from kvorum.ha.outlook.node_loss import Situation, node_loss, survivors
from kvorum.ha.outlook.prospects import Prospects
from kvorum.monitoring.verdict import backup_lists
from kvorum.monitoring.verdict.backup_lists import Nodes, Published, Stock
from kvorum.monitoring.verdict.layout import Layout, layout_of
from kvorum.monitoring.verdict.verdict import Facts, Ha, Job, Verdict, judge
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.storage import StorageConfig, StorageEntry, identities, statistics
from kvorum.storage.kinds.registry import entry_of
from kvorum.store import File, Store, absences

_BATCH = 50
"""How many guests are read between two turns of the event loop."""
_COSTLY_S, _KEPT_TIMES, _MAX_KEPT_S = 0.1, 20, 15.0
"""A result that took this much processor time is kept for a multiple of that time, up to a limit."""


class _Kept[V]:
    """Keeps a costly result for a while, so that many open pages can't keep a daemon busy."""

    def __init__(self) -> None:
        self._kept: tuple[object, float, V] | None = None

    def get(self, key: object) -> V | None:
        is_valid = self._kept is not None and self._kept[0] == key and time.monotonic() < self._kept[1]
        return self._kept[2] if self._kept is not None and is_valid else None

    def put(self, key: object, result: V, started_s: float) -> V:
        """``started_s`` is the thread's processor time before the computation."""
        cost_s = time.thread_time() - started_s
        until = time.monotonic() + min(cost_s * _KEPT_TIMES, _MAX_KEPT_S)
        self._kept = (key, until, result) if cost_s > _COSTLY_S else None
        return result


class Verdicts:
    """Judges guests. It caches what it parses, so keep it for repeated calls."""

    def __init__(self, store: Store, prospects: Prospects) -> None:
        self._store, self._prospects = store, prospects
        self._freshness = FreshnessReader(store)
        self._layouts: MemoEach[int, File, Layout] = MemoEach(_layout)
        self._guests: Memo[int, tuple[Mapping[str, str], Mapping[int, str]]] = Memo(self._read_guests)
        self._storages, self._stock = Memo(_storages), Memo(_stock)
        self._jobs: Memo[tuple[File | None, File | None, Mapping[int, str]], Mapping[int, list[Job]]]
        self._jobs = Memo(lambda inputs: self._read_jobs(inputs[1], inputs[2]))
        self._records = Memo(_records)
        self._all = _Kept[Mapping[int, Verdict]]()
        self._forecast = _Kept[tuple[Situation, Mapping[str, Outlook]]]()
        self._lock = asyncio.Lock()

    def of(self, vmids: Collection[int], voters: Shape | None) -> dict[int, Verdict]:
        """Returns the verdicts of those guests that exist. Without ``voters``, HA's forecast is unknown.

        ``voters`` is the result of ``present_shape``.
        """
        return self._judged(self._with_replicas(self._facts(vmids)), voters)

    def of_backups(self, vmids: Collection[int]) -> dict[int, Verdict]:
        """Like ``of``, but cheaper: the verdicts say nothing about replicas and HA."""
        return self._of_backups(vmids, self._read_stock())

    async def of_all_backups(self) -> dict[int, Verdict]:
        """Like ``of_backups``, for all guests."""
        stock, vmids, found = self._read_stock(), list(self._owners()), dict[int, Verdict]()
        for start in range(0, len(vmids), _BATCH):
            found |= self._of_backups(vmids[start : start + _BATCH], stock)
            await clock.pass_turn()
        return found

    def _of_backups(self, vmids: Collection[int], stock: Stock) -> dict[int, Verdict]:
        now = time.time()
        return {each.vmid: judge(replace(each, has_peers=False), stock, now) for each in self._facts(vmids)}

    async def of_all(self, voters: Shape) -> Mapping[int, Verdict]:
        """Returns the verdicts of all guests. In a large cluster, they may be a few seconds old."""
        async with self._lock:
            key = self._store.membership, voters
            if len(self._owners()) > _BATCH and (kept := self._all.get(key)) is not None:
                return kept
            started_s, vmids, facts = time.thread_time(), list(self._owners()), list[Facts]()
            for start in range(0, len(vmids), _BATCH):
                facts += self._with_replicas(self._facts(vmids[start : start + _BATCH]))
                await clock.pass_turn()
            return self._all.put(key, self._judged(facts, voters), started_s)

    def _judged(self, facts: Sequence[Facts], voters: Shape | None) -> dict[int, Verdict]:
        stock, ha, now = self._read_stock(), self._ha(facts, voters) if facts else {}, time.time()
        return {each.vmid: judge(replace(each, ha=ha.get(each.vmid)), stock, now) for each in facts}

    def _facts(self, vmids: Collection[int]) -> list[Facts]:
        store, membership = self._store, self._store.membership
        paths, owner_of = self._guests.of(store.version)
        jobs = self._jobs.of((store.read(scheduler.FILE), store.read("user.cfg"), owner_of))
        records, online = self._records.of(store.read(overdue.FILE)), {store.node, *membership.online}
        has_peers, facts = len(membership.nodes) > 1, []
        away = absences.planned(store)
        starting = planned.starting(store)
        if starting and planned.indispensable(store, starting):  # their start will not mend that
            starting = set()
        resting = () if absences.lost(store) else {*away, *absences.sleepers(store), *starting}
        for vmid in vmids:
            if vmid not in owner_of or is_test_vm(vmid) or (file := store.read(paths[str(vmid)])) is None:
                continue
            node, token = owner_of[vmid], identities.of_existing(store, vmid).token
            facts.append(
                Facts(
                    vmid, node, self._layouts.of(vmid, file), token, jobs.get(vmid, ()),
                    records.get(vmid) or overdue.BackupState(), is_online=node in online, has_peers=has_peers,
                    waived=waivers.read(store, vmid), replaced=replaced_disks.times(store, vmid),
                    away=away, resting=resting,
                )
            )  # fmt: skip
        return facts

    def _with_replicas(self, facts: Sequence[Facts]) -> list[Facts]:
        replicas = self._freshness.of_each([each.vmid for each in facts])
        return [replace(each, replicas=replicas[each.vmid]) for each in facts]

    def _owners(self) -> Mapping[int, str]:
        return self._guests.of(self._store.version)[1]

    def _read_guests(self, version: int) -> tuple[Mapping[str, str], Mapping[int, str]]:
        paths = dict(self._store.guests())
        owner_of = owners(paths)
        self._layouts.keep_only(owner_of)
        return paths, owner_of

    def _read_jobs(self, users: File | None, owner_of: Mapping[int, str]) -> Mapping[int, list[Job]]:
        jobs: dict[int, list[Job]] = {}
        user_cfg = users.text if users is not None else ""
        for section in backup_jobs(self._store).values():
            options = section.options
            with contextlib.suppress(ValueError):  # a job without a valid schedule never runs
                event, has_folder = CalendarEvent.parse(options.get("schedule", "")), "dumpdir" in options
                storage = "" if has_folder else options.get("storage", "")
                job = Job(
                    event, storage, True, has_folder, options.get("second-storage", ""),
                    options.get("second-node", ""), options.get("offsite-storage", ""), section.id,
                )  # fmt: skip
                for vmid in coverage.covered([section], owner_of, user_cfg):
                    runs_here = options.get("node") in (None, owner_of.get(vmid))
                    jobs.setdefault(vmid, []).append(job._replace(runs_here=runs_here))
        return jobs

    def _read_stock(self) -> Stock:
        store, membership = self._store, self._store.membership
        records = statistics.read_records(store)
        nodes = Nodes(
            sorted({store.node, *membership.nodes}),
            {store.node, *membership.online},
            {(each.storage, node): each.available for node in records for each in records[node]},
            statistics.unshared(records),
        )
        storages = self._storages.of(store.read("storage.cfg"))
        return self._stock.of((backup_lists.published(store), storages, nodes))

    def _read_forecast(self) -> tuple[Situation, Mapping[str, Outlook]]:
        key, started_s = self._store.membership, time.thread_time()
        if len(self._owners()) > _BATCH and (kept := self._forecast.get(key)) is not None:
            return kept
        situation, outlooks = self._prospects.situation(), self._prospects.outlooks()
        return self._forecast.put(key, (situation, {each.node: each for each in outlooks}), started_s)

    def _ha(self, facts: Sequence[Facts], voters: Shape | None) -> dict[int, Ha]:
        try:
            situation, outlooks = self._read_forecast()
        except KvorumError:
            return {}  # the list of problems has the cause
        resources = situation.resources.items()
        managed = {
            vmid_of(sid) for sid, each in resources if each.node and each.request is not Request.IGNORED
        }
        if voters is None:
            return {each.vmid: Ha(each.vmid in managed) for each in facts}
        voters = voters if voters.device is not None else self._prospects.shape()
        by_node: dict[str, list[int]] = {}
        for each in facts:
            by_node.setdefault(each.node, []).append(each.vmid)
        found, is_current = dict[int, Ha](), self._store.membership.quorate
        for node, vmids in by_node.items():
            loss = node_loss(node, outlooks.get(node), vmids, situation, survivors(node, voters, situation))
            for is_off, fates in ((False, loss.guests), (True, loss.stopped)):
                found |= {fate.vmid: Ha(fate.vmid in managed, fate, is_off, is_current) for fate in fates}
        with_paths = [each for each in facts if any(device.path for device in each.layout.devices)]
        offered = offers.read(self._store) if with_paths else {}
        for each in with_paths:
            if (ha := found.get(each.vmid)) is not None and ha.fate is not None:
                nodes = offered.keys() & {ha.fate.target} if ha.fate.target else offered.keys() - {each.node}
                paths = (path for node in nodes for path, has in offered[node].device_paths.items() if has)
                found[each.vmid] = ha._replace(device_paths=frozenset(paths))
        return found


def _layout(vmid: int, file: File) -> Layout:
    return layout_of(parse_config(vmid, file.text, file.path))


def _records(file: File | None) -> Mapping[int, overdue.BackupState]:
    return overdue.decode(file.data) if file is not None else {}


def _storages(file: File | None) -> tuple[StorageEntry, ...]:
    if file is None:
        return (entry_of("dir", "local", {"content": "backup"}),)
    try:
        return tuple(StorageConfig.parse(file.text).entries)
    except KvorumError:
        return ()


def _stock(inputs: tuple[Published, tuple[StorageEntry, ...], Nodes]) -> Stock:
    published, storages, nodes = inputs
    return Stock.of(backup_lists.decode(published), storages, nodes)
