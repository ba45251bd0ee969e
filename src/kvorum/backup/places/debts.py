"""Remembers which backups of this node lack a copy in a further place, and makes these copies.

A debt is a file on the node that has made the backup. So it outlasts a power cut, and does not depend on
where the guest is. It waits without a timer for a place that is off. Only a failed attempt sets one.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import secrets
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner, scheduler
from kvorum.backup.cluster_settings import ClusterSettings
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.options import BackupOptions, Second
from kvorum.backup.place import Place
from kvorum.backup.places.choice import has_files, second_place
from kvorum.backup.places.copier import TASK, Copier
from kvorum.backup.places.writer import Impossible
from kvorum.backup.pruning.pruner import Pruner, ready_nodes
from kvorum.core import clock, durable, intents, task_lines
from kvorum.core.error_codes import CodedWarning
from kvorum.core.errors import KvorumError, Unreachable
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, Trait, View
from kvorum.core.reconciler import Reconciler, Signal, running
from kvorum.core.sections import Section
from kvorum.notifications import outages
from kvorum.storage import Storages, Volume, identities, prune, statistics
from kvorum.storage.kinds.restic.failures import LineDown
from kvorum.storage.kinds.restic.storage import ResticStorage
from kvorum.store import Store

CHECK = "backup-copies"
RETRY_S = (10.0, 60.0, 600.0, 3600.0)
"""The pauses after failed attempts. The last one repeats, and also follows a copy that was stopped."""

BACKUP_COPY_FAILED = ProblemType(
    "backup-copy-failed",
    Severity.WARNING,
    values="node reason awaits cause",
    message="Backups of node {node} are missing in their second place: {reason}.",
    remedy="Mend the cause, or change the job. The node then catches up by itself.",
    view=View(guest="timeline", datacenter="backups"),
    cases={"offsite": Case(message="Backups of node {node} are missing in their place off site: {reason}.")},
    traits=Trait.RISKS_DATA,
    manual="backup.md",
)
BACKUP_CATCHING_UP = ProblemType(
    "backup-catching-up",
    Severity.NOTICE,
    values="awaits",
    message="Node {awaits} is getting the backups that it has missed.",
    remedy="This ends by itself.",
    view=View(guest="timeline", datacenter="backups"),
    traits=Trait.PROGRESS,
    manual="troubleshooting.md",
)


class Debt(msgspec.Struct, frozen=True, kw_only=True):
    """A backup that lacks one copy. **A stored format**, with ``BackupOptions``: only add fields."""

    vmid: int
    identity: str
    volume: str
    options: BackupOptions
    retention: str
    """The settings from which ``options.rules`` came. If they have changed, a late copy prunes nothing."""
    is_offsite: bool = False

    @property
    def place(self) -> Second | None:
        """The place that lacks the copy."""
        return self.options.offsite if self.is_offsite else self.options.second

    @property
    def key(self) -> tuple[str, bool]:
        """A value that is unique among a node's debts."""
        return self.volume, self.is_offsite

    @property
    def is_of_settings(self) -> bool:
        """Whether the place lacks an archive of the cluster's settings."""
        return not self.vmid


class Reach(NamedTuple):
    """The services that reach the further places."""

    copier: Copier
    pruner: Pruner
    settings: Callable[[], ClusterSettings]


@dataclass(eq=False)
class _Open:
    """A debt, and what this daemon has tried."""

    intent: Intent[Debt]
    debt: Debt
    is_busy: bool = False
    is_with_job: bool = False
    """Whether the run that has made the backup will still copy it."""
    error: str = ""
    failures: int = 0
    due: float = 0.0
    awaits: str = ""
    """The second node, if it had only just returned at the last attempt, and no other fault is known."""
    moved_at: float = 0.0
    """When the running copy last made progress."""
    damage: str = ""
    """What the copy has found wrong with the backup itself."""

    @property
    def is_stalled(self) -> bool:
        return self.is_busy and clock.now() - self.moved_at >= outages.STALL_S


@dataclass
class _Watched:
    """A task's log that notes the progress of one copy."""

    log: TaskLog
    owed: _Open
    fraction: float = 0.0

    def line(self, text: str) -> None:
        self.log.line(text)

    def warn(self, text: str) -> None:
        self.log.warn(text)

    def progress(self, fraction: float, text: str = "") -> None:
        if fraction != self.fraction:
            self.fraction, self.owed.moved_at = fraction, clock.now()
        self.log.progress(fraction, text)


def _place_of(debt: Debt) -> str:
    return "the place off site" if debt.is_offsite else "the second place"


def age_order(volume: str) -> tuple[float, str]:
    """Returns the key that sorts the backups of all guests from old to new, and then the settings."""
    parsed = prune.parse_backup_name(volume)
    return parsed[2].timestamp() if parsed else math.inf, volume


class Twins:
    """The copies that this node owes."""

    def __init__(
        self, store: Store, storages: Storages, tasks: TaskRunner, reach: Reach, folder: Path
    ) -> None:
        self._store, self._storages, self._tasks = store, storages, tasks
        self._reach, self._folder = reach, folder
        self._open: dict[tuple[str, bool], _Open] = {}
        self._seen: dict[Second, object] = {}
        """The circumstances of each second place at the last look."""
        self._checked: dict[str, float] = {}
        self.changed = Signal()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Catch up on the debts while the context is open."""
        for intent, debt in await asyncio.to_thread(intents.read_all, self._folder, Debt):
            if isinstance(debt, str):
                logging.getLogger(__name__).error("%s", debt)
            else:
                self._open.setdefault(debt.key, _Open(intent, debt))
        store = self._store
        events = [
            self.changed.watch, self._storages.volumes.backups_changed.watch, store.watch_membership,
            store.on_files(scheduler.FILE, "storage.cfg"),
            store.on_published(statistics.KEY),
        ]  # fmt: skip
        async with running(Reconciler("places of backups", self._catch_up, on=events, pause_s=0.5)):
            yield

    # During a job

    async def owe(self, vmid: int, volume: str, options: BackupOptions, log: TaskLog) -> None:
        """Note the debts for a backup that is about to be written. They wait until ``release``.

        The ``vmid`` 0 stands for the cluster's settings, whose debt replaces an earlier one for ``volume``.
        """
        jobs = backup_jobs(self._store)
        settings = jobs[options.job_id].options if options.job_id in jobs else {}
        if not (Second.of(settings, options.storage) or Second.offsite_of(settings)):
            options = replace(options, job_id="")
        identity = identities.token_of(self._store, vmid) if vmid else ""
        for is_offsite in (False, True):
            debt = Debt(
                vmid=vmid, identity=identity, volume=volume, options=options,
                retention=self._retention(options, jobs), is_offsite=is_offsite,
            )  # fmt: skip
            if debt.place is None:
                continue
            if (earlier := self._open.get(debt.key)) is not None:
                await self._drop(earlier)
            path = self._folder / f"{secrets.token_hex(8)}{intents.SUFFIX}"
            owed = self._open[debt.key] = _Open(Intent(path, Debt), debt, is_with_job=True)
            try:
                await durable.in_thread(owed.intent.write, debt)
            except OSError as error:
                log.warn(
                    f"can't write '{path}', so after a restart, {_place_of(debt)} would not get the backup: "
                    f"{error.strerror}"
                )

    async def copy_now(self, volumes: Collection[str], log: TaskLog) -> dict[int, str]:
        """Copy the new backups of a run, and what their guests owe from earlier runs. Failures only warn.

        Returns the error for each guest whose new backup is damaged.
        """
        new = [each for each in self._open.values() if each.debt.volume in volumes]
        guests = {(each.debt.vmid, each.debt.place) for each in new}
        earlier = [each for each in self._idle() if (each.debt.vmid, each.debt.place) in guests]
        await self._pay([*earlier, *new], log)
        return {each.debt.vmid: each.damage for each in new if each.damage}

    def release(self, volumes: Collection[str]) -> None:
        """Leave the remaining debts of a run that has ended to the background."""
        for each in self._open.values():
            each.is_with_job &= each.debt.volume not in volumes
        self._checked = {}
        self.changed.notify()

    # Later

    def owes(self, node: str) -> bool:
        """Returns whether another node lacks a copy from this one."""
        for second in {each.debt.place for each in self._open.values()}:
            with contextlib.suppress(KvorumError):  # then no node can take the copy
                if second is not None and second_place(self._store, self._storages, second).node == node:
                    return True
        return False

    async def problems(self) -> list[Problem]:
        """Returns one entry for each second place to which copies fail. One that is off has its own entry."""
        debts, stall = self._open.values(), "the copying stands still; check both storages, or stop its task"
        failed = [each for each in debts if each.error]
        failed += [replace(each, error=stall, awaits="") for each in debts if each.is_stalled]
        node, places = self._store.node, {each.debt.place: each for each in failed}
        returned = {each.awaits for each in debts if each.awaits and each.is_busy and not each.is_stalled}
        return [
            BACKUP_COPY_FAILED.at(
                Object.cluster(),
                node=node,
                reason=each.error,
                awaits=each.awaits,
                cause="offsite" if each.debt.is_offsite else None,
            )
            for each in places.values()
        ] + [BACKUP_CATCHING_UP.at(Object.cluster(), awaits=other) for other in sorted(returned)]

    async def _catch_up(self) -> float | None:
        if not self._open or not self._store.membership.quorate:  # without quorum, the jobs may be outdated
            return None
        await self._follow_jobs()
        await self._drop_removed()
        seconds = {each.debt.place for each in self._open.values()}
        before, self._seen = self._seen, {each: self._circumstances(each) for each in seconds if each}
        possible = []
        for each in self._idle():
            if (second := each.debt.place) is None or not self._seen[second]:
                each.error = ""
                continue
            if before.get(second, self._seen[second]) != self._seen[second]:
                each.due = 0.0
            possible.append(each)
        if not (due := [each for each in possible if each.due <= clock.now()]):
            return min((each.due - clock.now() for each in possible), default=None)
        for each in due:  # stays if the task is stopped
            each.due = clock.now() + RETRY_S[-1]
        await self._tasks.wait(self._tasks.start(Work(TASK, "", lambda log: self._pay(due, log)), "root@pam"))
        return 0.0

    def _circumstances(self, second: Second) -> object:
        """Returns ``None`` while a place is off, and otherwise a value whose change justifies an attempt."""
        try:
            place = second_place(self._store, self._storages, second)
        except KvorumError as error:
            return str(error)
        records = statistics.read_records(self._store, place.node).get(place.node, ())
        answers = any(each.storage == place.storage and each.available for each in records)
        entry = self._storages.config().get(place.storage)
        return (place, entry.options) if answers and place.node in ready_nodes(self._store) else None

    async def _follow_jobs(self) -> None:
        """A job's debts go to its present places, and end if it has none."""
        jobs = backup_jobs(self._store)
        for each in (each for each in self._idle() if each.debt.options.job_id):
            options, job = each.debt.options, jobs.get(each.debt.options.job_id)
            before, settings = each.debt.place, job.options if job is not None else {}
            second, offsite = Second.of(settings, options.storage), Second.offsite_of(settings)
            each.debt = msgspec.structs.replace(
                each.debt, options=replace(options, second=second, offsite=offsite)
            )
            if each.debt.place is None:
                await self._drop(each)
            elif each.debt.place != before:
                each.due, each.error, each.failures = 0.0, "", 0

    async def _drop_removed(self) -> None:
        """End the debts of backups that were deleted, pruned or never completed."""
        idle = [each for each in self._idle() if not each.debt.is_of_settings]
        known = {entry.id for entry in self._storages.config().entries}
        for storage in {each.debt.options.storage for each in idle}:
            changed = self._storages.volumes.backup_changes.get(storage, 0.0)
            if storage in known and self._checked.get(storage) == changed:
                continue
            self._checked[storage] = changed
            with contextlib.suppress(KvorumError):
                present = await self._backups(storage, None) if storage in known else {}
                for each in idle:
                    if each.debt.options.storage == storage and each.debt.volume not in present:
                        await self._drop(each)

    # Copying

    async def _pay(self, debts: Collection[_Open], log: TaskLog) -> None:
        """Try each debt. A place that is off or fails gets one sentence, however many backups wait."""
        groups: dict[Second, list[_Open]] = {}
        for each in sorted(debts, key=lambda each: age_order(each.debt.volume)):
            if each.debt.place is not None:
                groups.setdefault(each.debt.place, []).append(each)
        for second, group in sorted(groups.items(), key=lambda item: item[1][0].debt.is_offsite):
            try:
                await self._pay_to(second_place(self._store, self._storages, second), group, log)
            except KvorumError as error:
                self._fail([each for each in group if not each.error], error)
                text = f"{_place_of(group[0].debt)} lacks the backup, and will be tried again: {error}"
                log.warn(CodedWarning(text, error.cause) if error.cause else text)
            except asyncio.CancelledError:
                for each in group:
                    each.due = clock.now() + RETRY_S[-1]
                raise

    async def _pay_to(self, place: Place, debts: list[_Open], log: TaskLog) -> None:
        """Raises the first error. After a failure, it goes on with the next guest, which may be smaller."""
        entry, errors = self._storages.config().get(place.storage), dict[int, KvorumError]()
        returned = place.node if place.node in outages.starting(self._store) else ""
        for each in debts:
            each.awaits = returned
        if returned:
            self.changed.notify()
        await self._check_server(place, debts)
        # The newest backup matters most, but a backup server takes none that is older than its last one.
        for each in reversed(debts) if has_files(entry) else debts:
            if place.node not in ready_nodes(self._store):
                break
            try:
                if (
                    each.debt.vmid not in errors
                    and not each.is_busy
                    and self._open.get(each.debt.key) is each
                ):
                    await (self._save_settings if each.debt.is_of_settings else self._copy)(each, place, log)
            except LineDown as error:  # the other guests and the pruning would each wait for the same server
                self._fail(debts, error)
                raise
            except (KvorumError, OSError) as error:
                errors[each.debt.vmid] = error if isinstance(error, KvorumError) else BackupError(str(error))
            if each.debt.vmid in errors:
                self._fail([each], errors[each.debt.vmid])
        if place.node not in ready_nodes(self._store):
            log.line(f"{place} gets the backup when {place.node} is back")
            for each in debts:
                each.due, each.error = 0.0, ""
            return
        with contextlib.suppress(KvorumError):  # the next run frees the space
            if errors or any(each.debt.options.removes for each in debts):
                await self._reach.pruner.reclaim(place, log)
        if errors:
            raise next(iter(errors.values()))

    async def _check_server(self, place: Place, debts: Collection[_Open]) -> None:
        """Fail all debts at once if their place's server is down, because restic would try for minutes."""
        try:
            if place.node == self._store.node:
                kind = self._storages.get(place.storage)
                if isinstance(kind, ResticStorage):
                    await kind.check_server()
        except KvorumError as error:
            self._fail(debts, error)
            raise

    async def _copy(self, owed: _Open, place: Place, log: TaskLog) -> None:
        debt, volume, owed.is_busy = owed.debt, VolumeId.parse(owed.debt.volume), True
        owed.moved_at, log = clock.now(), _Watched(log, owed)
        is_known = False
        type = GuestType.CONTAINER if prune.is_of_container(debt.volume) else GuestType.VM
        try:
            listed = (await self._backups(volume.storage, debt.vmid)).get(debt.volume)
            if listed and listed.verification and listed.verification.damaged is not None:
                is_known = True
                raise DamagedSource(listed.verification.text, listed.verification.damaged)
            if listed:
                shown = f"copying the backup of {type.label(debt.vmid)} to {place}"
                log.line(task_lines.step(f"copying '{volume}' to {place}", shown))
                with self._storages.volumes.backup_readers.reading(debt.volume, is_busy=False):
                    original = await self._storages.of(volume).details(listed)
                    await self._reach.copier.copy(original, debt.options, place, log)
                log.line(task_lines.result(f"the backup is also on {place}; what was sent has been checked"))
        except DamagedSource as error:
            owed.damage = str(error)
            log.warn(f"{place} does not get the backup: {error}; back the guest up again")
            if not (is_known or self._storages.volumes.frozen(volume)):
                await self._storages.volumes.save_verification(
                    volume, str(error), failed=True, damaged=error.piece
                )
            listed = None
        except Impossible as error:
            log.warn(f"{place} does not get '{volume}': {error}")
            listed = None
        finally:
            owed.is_busy = False
        await self._drop(owed)
        if (
            listed
            and listed.made
            and debt.retention == self._retention(debt.options, backup_jobs(self._store))
        ):
            with contextlib.suppress(KvorumError):  # the next run prunes
                series = (type.api, debt.vmid, debt.identity)
                await self._reach.pruner.prune_guest(series, debt.options, log, made="")

    async def _save_settings(self, owed: _Open, place: Place, log: TaskLog) -> None:
        options, owed.is_busy, owed.moved_at = owed.debt.options, True, clock.now()
        is_current = owed.debt.retention == self._retention(options, backup_jobs(self._store))
        rules = self._reach.pruner.rules_in(place.storage, options) if is_current else {}
        try:
            await self._reach.settings().back_up(place, rules, log, options.owner)
        finally:
            owed.is_busy = False
        await self._drop(owed)

    async def _backups(self, storage: str, vmid: int | None) -> dict[str, Volume]:
        await self._storages.get(storage).activate()  # an unmounted storage would seem to be empty
        return {each.volid: each for each in await self._storages.content(storage, vmid, ("backup",))}

    def _retention(self, options: BackupOptions, jobs: Mapping[str, Section]) -> str:
        """A run by hand has no job of its own, so a change of any job's rules counts."""
        sections = [each.options for each in jobs.values() if options.job_id in ("", each.id)]
        sections += [each.options for each in self._storages.config().entries if each.id == options.storage]
        keys = ("prune-backups", "second-prune-backups", "remove", "restore-test")
        return ";".join(each.get(key, "") for each in sections for key in keys)

    def _idle(self) -> list[_Open]:
        return [each for each in self._open.values() if not (each.is_busy or each.is_with_job)]

    def _fail(self, debts: Collection[_Open], error: KvorumError) -> None:
        for each in debts:
            each.awaits = each.awaits if isinstance(error, Unreachable) else ""
            each.due = clock.now() + RETRY_S[min(each.failures, len(RETRY_S) - 1)]
            each.error, each.failures = str(error), each.failures + 1
        self.changed.notify()

    async def _drop(self, owed: _Open) -> None:
        if self._open.get(owed.debt.key) is owed:
            del self._open[owed.debt.key]
        self.changed.notify()
        await durable.in_thread(owed.intent.remove)
