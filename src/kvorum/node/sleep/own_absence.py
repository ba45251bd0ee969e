"""Keeps this node's record of a planned absence true, and lets the node sleep again when its work is done.

A file in /run says that the present boot has written the record. Without that file, the node is back.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, TypedDict

from msgspec.structs import replace

from kvorum.api.declaration import ROOT, Peers
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.schedule import next_run
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.cluster.quorum import Shape
from kvorum.cluster.status.current import present_shape
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.options_file import OptionsFile
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.closing import Closing
from kvorum.node import node_config, record
from kvorum.node.services import ServiceControl
from kvorum.node.sleep import rules, ways
from kvorum.node.sleep.alarms import Alarms, Armed
from kvorum.node.sleep.survey import facts_of
from kvorum.replication.records import verified
from kvorum.replication.records.config import jobs_to_here
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.store import Edit, absences, edit_files
from kvorum.store.absences import LATE_S, Absence, Kind, Way

log = logging.getLogger(__name__)

TASK = "nodesleep"
WORK_PATH = "/kvorum/nodes/{node}/sleep/work"
CHECKS_S = 1800.0
"""The share of each waking for verifications and scrubs. Both go on at the next waking."""
REPORT_S = 180.0
"""How long a node stays on for its own problems, so that they are sent as notifications."""
OTHERS_START_S = 120.0
"""How long a node that has come up unexpectedly waits for the other nodes' daemons."""
ANNOUNCE_S = 5.0
"""How long a reboot or a shutdown waits for the store."""
_COPYING = frozenset({"vzdump", "backupcopy", "replicate", "replicaverify", "qmigrate", "vzmigrate"})
"""The types of other nodes' tasks that may be about to send something."""


class Features(Protocol):
    """The features that have a say in a node's sleep. They are loaded only where they are used."""

    def owed_to(self, node: str) -> str:
        """Returns a clause about a copy that this node has yet to make on ``node``, or ""."""
        ...

    async def replicate(self, job: str) -> None:
        """Run a replication job of this node. Raises ``KvorumError``."""
        ...

    async def work_without_task(self) -> str:
        """Returns a clause about work on this node that no task of this node shows, or ""."""
        ...

    def backups(self) -> Mapping[str, Mapping[int, int]]:
        """Returns the value for ``Absence.backups``."""
        ...

    def may_have_problems(self) -> bool:
        """Returns whether this node has a problem that is not reported yet, or has not looked yet."""
        ...

    def is_updating(self) -> bool:
        """Returns whether an update of the cluster is under way."""
        ...

    async def is_scrubbing(self) -> bool:
        """Returns whether a pool or an array of this node checks or rebuilds its disks."""
        ...


@dataclass(frozen=True, slots=True)
class Host:
    """The machine below the node."""

    alarms: Alarms
    control: ServiceControl
    closing: Closing
    marker: Path
    """The file that a boot removes."""


class Readiness(TypedDict):
    """What only a node itself knows about its sleep."""

    task: str
    """The type of a task that runs on the node, or ""."""
    work: str
    """A clause about anything that keeps the node on, or ""."""
    can_wake: bool


def busy_message(node: str, work: str) -> str:
    """Returns the refusal for a node that has work."""
    return f"{node} can't sleep yet, because {work}. Try again later."


def no_waking_message(node: str) -> str:
    """Returns the refusal for a node that nothing can wake."""
    return (
        f"Neither the clock nor a network card of {node} can wake it. Enable that in its firmware, or name "
        "the card with '--wakeonlan MAC'. Some clocks can't ring more than a day ahead."
    )


class OwnAbsence:
    """This node's planned absences."""

    def __init__(
        self,
        manager: GuestManager,
        tasks: TaskRunner,
        peers: Peers,
        host: Host,
        features: Features,
        note: Callable[[str], None],
    ) -> None:
        """``note`` writes to the cluster's log."""
        self._manager, self._tasks, self._peers, self._host = manager, tasks, peers, host
        self._store, self._features, self._note = manager.store, features, note
        self._woke_at = time.time()
        self._waits_for = ""
        on = [self._store.watch_membership, self._store.on_files(absences.FOLDER)]
        self.reconciler = Reconciler("the node's planned absence", self._step, on=on)

    # Leaving

    @contextlib.asynccontextmanager
    async def announced(self, kind: Kind, who: str) -> AsyncIterator[None]:
        """Surrounds the order to reboot or to power off. Without quorum, the node goes unannounced."""
        store, now = self._store, int(time.time())
        before = absences.read(store, store.node)
        absence = Absence(kind=kind, since=now, until=now if kind is Kind.REBOOT else 0)
        if kind is Kind.REBOOT and before is not None:  # such as an update's reboot during a waking
            absence = replace(absence, resumes=before.resumes, on_until=before.on_until)
        if len(store.membership.nodes) > 1 and store.membership.quorate:
            with contextlib.suppress(KvorumError, OSError):
                async with asyncio.timeout(ANNOUNCE_S):
                    await self._record(absence, who, lambda edit: None)
        if kind is Kind.OFF and (known := node_config.option(store, store.node, "wakeonlan")):
            with contextlib.suppress(KvorumError, OSError):  # many drivers disarm the card at each boot
                async with asyncio.timeout(ANNOUNCE_S):
                    await asyncio.to_thread(self._host.alarms.arm_cards, *self._card(known))
        async with self._withdrawn_on_error():
            yield

    async def readiness(self) -> Readiness:
        """Returns what would make ``go_to_sleep`` refuse on this node. Changes nothing."""
        store = self._store
        known = node_config.option(store, store.node, "wakeonlan")
        return Readiness(
            task=next((each.upid.type for each in self._tasks.running() if each.upid.type != TASK), ""),
            work=await self._features.work_without_task() or self._own_work(),
            can_wake=bool(known) or await asyncio.to_thread(self._host.alarms.can_wake, self._card("")[0]),
        )

    async def go_to_sleep(self, schedule: str, who: str, *, test: Way | None, wakeonlan: str = "") -> Armed:
        """Store the schedule, arm the alarms, and power off. An empty ``schedule`` never wakes the node.

        With ``test``, the node sleeps only briefly, to prove that way. A test begins with the clock.
        ``wakeonlan`` replaces the node's option of that name.
        Raises ``KvorumError`` with the reason if the node has to stay on.
        """
        store, node = self._store, self._store.node
        voters, _ = await present_shape(store)
        self._check(voters)
        if (
            reason := await self._others_work()
            or await self._features.work_without_task()
            or self._own_work()
        ):
            raise Conflict(busy_message(node, reason))
        now, until = int(time.time()), next_waking(schedule) if schedule else 0
        known = wakeonlan or node_config.option(store, node, "wakeonlan")
        seconds, longest_s = until - now if until else None, 0
        if test is not None:
            seconds = rules.TEST_S + (rules.FALLBACK_S if test is Way.PACKET else 0)
            longest_s = _longest_sleep(schedule)
        armed = await asyncio.to_thread(self._host.alarms.arm, seconds, *self._card(known), longest_s)
        if until and not (armed.has_clock or armed.wakeonlan or known):
            raise KvorumError(no_waking_message(node))
        has = {Way.CLOCK: armed.has_clock, Way.PACKET: bool(known or armed.wakeonlan)}
        options = {node_config.WAKE_SCHEDULE: schedule, "wakeonlan": known or armed.wakeonlan}

        def store_options(edit: Edit) -> None:
            self._check(voters)  # another node may have gone to sleep meanwhile
            file = OptionsFile.parse(edit.text(node_config.path(node)))
            changed = {key: value for key, value in options.items() if file.values.get(key, "") != value}
            new = file.changed(
                {k: v for k, v in changed.items() if v}, [k for k in changed if not changed[k]]
            )
            edit.update(node_config.path(node), new.render())
            if test is Way.CLOCK:
                ways.write(edit, node, {way: False for way in Way if not has[way]})

        absence = Absence(kind=Kind.SLEEP if until else Kind.OFF, since=now, until=until, resumes=bool(until))
        if test is not None:
            due = now + rules.TEST_S
            absence = replace(
                absence,
                testing=test if has[test] else next(way for way in Way if has[way]),
                tested_at=due,
                until=due + rules.FALLBACK_S if all(has.values()) else due,
            )
        async with self._withdrawn_on_error():
            await self._record(absence, who, store_options)
            self._note(f"node '{node}' {absence.state}")
            await self._host.control.power("poweroff.target")
        return armed

    def _check(self, voters: Shape) -> None:
        running = [guest.vmid for guest in self._manager.all_running()]
        for obstacle in rules.obstacles(facts_of(self._store, self._store.node, voters, running)):
            raise Conflict(obstacle.message)

    def _card(self, wakeonlan: str) -> tuple[str, str]:
        """Returns the IP address and the MAC address whose cards shall wake the node."""
        mac, address = "", self._store.membership.address_of(self._store.node)
        with contextlib.suppress(ValueError):  # the check of the node's file reports it
            mac = node_config.wake_request(wakeonlan).mac
        return address, mac

    async def _record(self, absence: Absence, who: str, also: Callable[[Edit], None]) -> None:
        store, reader = self._store, FreshnessReader(self._store)
        replicas = {
            each.job: absence.since if each.loses_nothing else int(max(each.at, each.unchanged_until))
            for each in map(reader.of_job, jobs_to_here(store))
            if each is not None and each.usable
        }
        absence = replace(absence, replicas=replicas, backups=self._features.backups())

        def change(edit: Edit) -> None:
            for node in store.membership.nodes:
                edit.original(absences.path(node))
            also(edit)
            absences.write(edit, store.node, absence)

        self._host.marker.parent.mkdir(parents=True, exist_ok=True)
        self._host.marker.touch()
        await edit_files(store, change, who=who)

    @contextlib.asynccontextmanager
    async def _withdrawn_on_error(self) -> AsyncIterator[None]:
        try:
            yield
        except KvorumError:
            with contextlib.suppress(KvorumError):  # ``_step`` tries again
                await self._withdraw()
            raise

    async def _withdraw(self) -> None:
        """End a record after which the node has stayed on. One from an earlier boot stays."""
        await absences.change(self._store, self._store.node, lambda own: own if own.back else None)
        self._host.marker.unlink(missing_ok=True)
        await asyncio.to_thread(self._host.alarms.clear_clock)

    # Returning

    def is_brief_waking(self) -> bool:
        """Returns whether the node has booted only to take its copies. A guest would keep it on for good."""
        if (own := absences.read(self._store, self._store.node)) is None or absences.lost(self._store):
            return False
        return own.resumes if own.back else self._sleeps_again(own)

    def _sleeps_again(self, own: Absence) -> bool:
        booted_at = [time.time() - each.uptime for each in self._other_records().values() if each is not None]
        return rules.sleeps_again(own, self._woke_at, booted_at)

    def _other_records(self) -> dict[str, record.NodeRecord | None]:
        """Returns the sign of life of each other node that is online."""
        store, published = self._store, self._store.published(record.KEY)
        others = (node for node in store.membership.online if node != store.node)
        return {node: record.decode(published.get(node, b"")) for node in others}

    async def _step(self) -> float | None:
        store = self._store
        if (own := absences.read(store, store.node)) is None or not store.membership.quorate:
            return None
        if self._host.closing.is_under_way:
            return TICK_S
        if own.back:
            return await (self._sleep_again(own) if own.resumes else self._end_when_caught_up())
        if not self._host.marker.exists():
            if self._may_be_power_cut(own):
                return 1.0
            await self._return(own)
        elif time.time() - own.since > LATE_S:  # somebody has cancelled the shutdown
            await self._withdraw()
        return TICK_S

    def _may_be_power_cut(self, own: Absence) -> bool:
        """Returns whether this node has come up unexpectedly, and another one has not told its uptime yet."""
        is_unexplained = own.resumes and not self._sleeps_again(own)
        is_recent = 0 <= time.time() - self._woke_at < OTHERS_START_S
        return is_unexplained and is_recent and None in self._other_records().values()

    async def _return(self, own: Absence) -> None:
        store, resumes = self._store, self._sleeps_again(own)

        def change(edit: Edit) -> None:
            edit.original(absences.path(store.node))
            if absences.read(store, store.node) != own or self._host.marker.exists():
                return  # the next step looks again
            back = replace(own, back=int(time.time()), resumes=resumes)
            absences.write(edit, store.node, back if own.is_long else None)
            if results := rules.proved(own, self._woke_at):
                ways.write(edit, store.node, {**results, **ways.read(edit, store.node)})

        if own.kind is Kind.SLEEP:
            await asyncio.to_thread(self._host.alarms.clear_clock)
        await edit_files(store, change, who=ROOT)
        if own.resumes and not resumes:
            self._note_staying("it has not come up at its time")

    async def _end_when_caught_up(self) -> float | None:
        if absences.lost(self._store) or await self._others_work():
            return TICK_S
        await absences.change(self._store, self._store.node, lambda own: None if own.back else own)
        return None

    async def _sleep_again(self, own: Absence) -> float | None:
        store = self._store
        schedule = node_config.option(store, store.node, node_config.WAKE_SCHEDULE)
        guests = (each for each in self._manager.all_running() if not each.is_incoming)
        try:
            next_waking(schedule)
        except KvorumError:
            await self._stay_on("its schedule has no next time")
            return None
        if not self._own_work() and any(not is_test_vm(each.vmid) for each in guests):
            await self._stay_on("it runs guests")
            return None
        try:
            # The test goes on with the packet, unless the clock's sleep has already told about both ways.
            is_half_done = own.testing is Way.CLOCK and ways.read(Edit(store), store.node) == {
                Way.CLOCK: True
            }
            reason = "" if is_half_done else await self._reason_to_stay(own)
            if not reason and absences.read(store, store.node) == own:
                await self.go_to_sleep(schedule, ROOT, test=Way.PACKET if is_half_done else None)
        except Conflict as obstacle:
            reason = str(obstacle)
        if reason and reason != self._waits_for:
            log.info("this node does not sleep yet: %s", reason)
        self._waits_for = reason
        return TICK_S

    async def _reason_to_stay(self, own: Absence) -> str:
        """Returns a reason that holds back only the schedule, and not the administrator's command."""
        now, features = time.time(), self._features
        if now < own.on_until or features.is_updating():
            return "the cluster's update needs it"
        if 0 <= now - own.back < REPORT_S and features.may_have_problems():
            return "it reports its problems"
        if 0 <= now - own.back < CHECKS_S:
            jobs = (job for job in jobs_to_here(self._store) if not (job.disabled or job.removing))
            if any(verified.read(self._store, job).is_due(job, now) for job in jobs):
                return "a replica is being verified"
            if await features.is_scrubbing():
                return "a scrub runs"
        return ""

    async def _stay_on(self, reason: str) -> None:
        await absences.change(self._store, self._store.node, Absence.kept_on)
        self._note_staying(reason)

    def _note_staying(self, reason: str) -> None:
        node = self._store.node
        self._note(f"node '{node}' stays on, because {reason}; 'pvenode sleep {node}' lets it sleep again")

    # Work

    def _own_work(self) -> str:
        upids = (record.upid for record in self._tasks.running() if record.upid.type != TASK)
        return next((f"its task {upid.type} {upid.id}".strip() + " runs" for upid in upids), "")

    async def _others_work(self) -> str:
        """Each node knows best what it has yet to send, and no clocks have to be compared."""
        store = self._store
        for node in store.membership.online:
            if node != store.node:
                try:
                    path = WORK_PATH.format(node=node)
                    if work := await self._peers.call(node, "GET", path, {"target": store.node}):
                        return str(work)
                except KvorumError as error:
                    return f"{node} does not answer ({str(error).rstrip('.')})"
        return ""

    async def last_run(self, job: str) -> None:
        """Run a replication job whose target is about to go off. Raises ``KvorumError``."""
        await self._features.replicate(job)

    def work_for(self, node: str) -> str:
        """Returns a clause about what this node has yet to send to another one, or ""."""
        upids = (record.upid for record in self._tasks.running() if record.upid.type in _COPYING)
        task = next((f"the task {upid.type} runs on {upid.node}" for upid in upids), "")
        return self._features.owed_to(node) or task


def next_waking(schedule: str) -> int:
    """Returns the next time of a schedule that is worth a sleep. Raises ``KvorumError`` if there is none."""
    try:
        due = next_run(CalendarEvent.parse(schedule), time.time() + rules.TEST_S)
    except ValueError as error:
        raise KvorumError(f"'{schedule}' is not a schedule: {error}") from None
    if due is None:
        raise KvorumError(f"the schedule '{schedule}' has no time in the future; write for example 03:00")
    return int(due)


def _longest_sleep(schedule: str) -> int:
    """Returns the seconds that the longest of a schedule's next sleeps takes at least."""
    times = [time.time()]
    while schedule and len(times) < 10 and (due := next_run(CalendarEvent.parse(schedule), times[-1])):
        times.append(due)
    longest_s = max((later - earlier for earlier, later in itertools.pairwise(times)), default=0)
    return int(longest_s) - 3600 - rules.TEST_S  # the one long day of the year shall not count
