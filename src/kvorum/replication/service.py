"""Sets up replication: the copies that this node keeps, the jobs that it runs, and their checks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from kvorum.api.wiring import Base
from kvorum.core.problems import FindProblems, Problem
from kvorum.core.reconciler import TICK_S
from kvorum.core.stopwatches import Stopwatches
from kvorum.guests.lifecycle import disk_failures
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Participants, Turn
from kvorum.guests.operations.leftovers import Keepers
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.notifier import Notifier
from kvorum.replication import background
from kvorum.replication.copies import problems as copy_problems
from kvorum.replication.copies.deletion import Deletion
from kvorum.replication.copies.failed_primary import FailedPrimaries
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.copies.guard import PrimaryGuard
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.jobless import JoblessReplicas
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.migration import ReplicaCopies
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.copies.spent_points import SpentPoints
from kvorum.replication.copies.stray_points import StrayPoints
from kvorum.replication.copies.tenures import Tenures
from kvorum.replication.jobs.boot_tests import BootTests
from kvorum.replication.jobs.borrowers import Borrowers
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.marks import Marks
from kvorum.replication.jobs.problems import CatchUps, OutdatedReplicas, find_problems, outage_behind
from kvorum.replication.jobs.requirements import Requirements
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.jobs.verifier import Verifier
from kvorum.replication.records import primary, verified
from kvorum.replication.records.config import FILE
from kvorum.replication.records.descent import Descent
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.holds import ReplicaHolds
from kvorum.replication.records.indexes import Indexes, LastStateClaims, ReplicaClaims
from kvorum.replication.records.primary import FailoverClaims, PrimaryClaims
from kvorum.replication.sync.problems import GuestsAlone
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.session_host import SessionHost
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages
from kvorum.storage.claims import Claimants, Holder
from kvorum.storage.renames import Renames


@dataclass(frozen=True, slots=True, kw_only=True)
class Ha:
    """What replication needs from HA, which lies above it."""

    max_replica_age: Callable[[int], int | None]
    end_error: Callable[[int, str], Awaitable[None]]
    note_failover: Callable[[str], None]
    """Adds a line to the history of failures."""
    waits_to_go_off: Callable[[str], bool]
    recently_paused: Callable[[], str]
    """Returns the outage that has just paused guests, or ""."""


def set_up(base: Base, ha: Ha) -> None:
    """Create the package's services, and give them their say in operations and removals."""
    store, state = base.store, base.paths.state
    indexes = Indexes(state)
    base.get(Claimants).add(
        Holder.COPY,
        ReplicaClaims(indexes, lambda replica: primary.is_promoted(store, replica)),
        LastStateClaims(indexes),
        FailoverClaims(store),
        PrimaryClaims(store),
    )
    base.add(FreshnessReader, FreshnessReader(store))
    _copies(base, indexes, ha)
    _jobs(base, ha)
    _add_checks(base, ha)

    storages, receiver, sender = base.get(Storages), base.get(Receiver), base.get(Sender)
    manager, inventory = base.get(GuestManager), base.get(Inventory)
    work = background.running(
        store,
        base.get(Runner),
        base.get(Failovers),
        base.get(BootTests),
        sender,
        receiver,
        inventory,
        base.get(CopyKeeper),
        base.get(LastStates),
        base.get(Sessions),
        base.get(Verifier),
        base.add(SpentPoints, SpentPoints(manager, storages, receiver.replicas)),
        base.add(StrayPoints, StrayPoints(store, storages, receiver, sender, inventory)),
    )
    base.run("replication", work)


def _copies(base: Base, indexes: Indexes, ha: Ha) -> None:
    """Create the services that keep this node's replicas and last states, and promote them."""
    store, paths, state = base.store, base.paths, base.paths.state
    manager, storages, unfinished = base.get(GuestManager), base.get(Storages), base.get(Unfinished)
    replicas = Replicas(StorageVolumes(storages, store), indexes)
    sessions = SessionHost(
        store, storages, replicas, manager.starter.resources, paths.sync_sessions, state / "overlays"
    )
    receiver: Receiver = Receiver(
        store,
        storages,
        replicas,
        base.get(Renames),
        sessions,
        ReplicaHolds(store, Stopwatches(state / "undo-replicas.json")),
        paths.replication_run,
        is_busy=lambda vmid: manager.gate.busy(vmid) is not None,
        before_run=lambda request: last_states.before_run(request),
        after_run=lambda request: last_states.after_run(request),
    )
    base.add(Receiver, receiver)

    tenures = Tenures(manager, state / "primaries")
    last_states: LastStates = LastStates(
        manager, storages, receiver, tenures, lambda vmid: inventory.doubt(vmid)
    )
    inventory: Inventory = Inventory(
        manager, storages, base.peers, receiver, last_states, base.get(DiskFailures)
    )
    base.add(LastStates, last_states)
    base.add(Inventory, inventory)
    base.add(Deletion, Deletion(manager, storages, receiver, inventory, last_states))
    base.get(Keepers).extend([last_states, JoblessReplicas(store, replicas)])

    promoter = base.add(Promoter, Promoter(manager, storages, unfinished, receiver))
    keeper = base.add(CopyKeeper, CopyKeeper(manager, receiver, promoter, inventory, last_states))
    recoveries = Recoveries(
        manager,
        storages,
        unfinished,
        receiver,
        promoter,
        inventory,
        last_states,
        ha.max_replica_age,
        on_switched=ha.note_failover,
    )
    base.add(Recoveries, recoveries)
    failovers = base.add(Failovers, Failovers(manager, storages, promoter, receiver, last_states))
    base.recovery.add(keeper.finisher, failovers.finisher)


def _jobs(base: Base, ha: Ha) -> None:
    """Create the services that send this node's guests to their replicas, and test the replicas."""
    store, state, notify = base.store, base.paths.state, base.get(Notifier).notify
    manager, storages, points = base.get(GuestManager), base.get(Storages), base.get(PointsInTime)
    receiver, keeper, failures = base.get(Receiver), base.get(CopyKeeper), base.get(DiskFailures)

    marks = Marks(store)
    wanted = Stopwatches(state / "wanted-replicas.json")
    sender = base.add(
        Sender, Sender(manager, storages, points, base.peers, base.paths.replication_run, wanted)
    )
    sessions = base.add(Sessions, Sessions(manager, storages, points, sender, ha.waits_to_go_off, failures))
    borrowers = base.add(Borrowers, Borrowers(manager, storages, points, marks, sessions))
    follower = Follower(manager, storages, sender, marks, base.get(FreshnessReader), borrowers, sessions)
    base.add(Follower, follower)
    on_change = partial(base.checks.run_soon, "replication")
    runner = base.add(Runner, Runner(store, follower, points, keeper, notify, on_change))
    on_verified = partial(base.checks.run_soon, "verifications")
    base.add(Verifier, Verifier(manager, sender, sessions, runner, on_verified))

    survey = base.get(Inventory).survey
    copies = ReplicaCopies(
        manager, storages, points, sender, receiver, runner.run, keeper.settle, survey, sessions.standing
    )
    base.add(Copies, copies)

    rollback = base.add(Rollback, Rollback(manager, storages, sender, state / "unsaved-rollbacks"))
    tests = BootTests(
        manager, storages, base.get(Unfinished), receiver.replicas, state / "boot-tests", notify
    )
    base.recovery.add(rollback.finisher, base.add(BootTests, tests).finisher)

    guard = PrimaryGuard(manager, keeper, base.get(Recoveries))
    failed = base.add(FailedPrimaries, FailedPrimaries(manager, failures, sender, base.peers, ha.end_error))
    participants = base.get(Participants)
    participants.add(Turn.PRIMARY, marks, Requirements(store, storages), guard)
    participants.add(Turn.REPLICAS, failed, sessions, borrowers, base.add(Descent, Descent(manager)))


def _add_checks(base: Base, ha: Ha) -> None:
    store, reader, runner = base.store, base.get(FreshnessReader), base.get(Runner)
    replicas, announcement = base.get(Receiver).replicas, base.get(Failovers).announcement
    outdated, alone, catch_ups = (
        OutdatedReplicas(store, reader),
        GuestsAlone(store, reader),
        CatchUps(store, reader),
    )

    async def find_in_jobs() -> list[Problem]:
        faults = await find_problems(store, reader, runner.is_due, announcement.left_out, runner.is_excused)
        return faults + await catch_ups.problems()

    def is_used() -> bool:
        return bool(store.read(FILE) or store.names(primary.FOLDER))

    at_each_tick: dict[str, FindProblems] = {
        "replication": find_in_jobs,
        "kept-copies": partial(
            copy_problems.find_problems, store, base.get(Storages), base.get(LastStates), replicas
        ),
        "thinned-replicas": partial(
            copy_problems.find_thinned, store, replicas, base.get(Follower).gave_way_at
        ),
        "sync-replication": alone.problems,
    }
    for name, find in at_each_tick.items():
        base.checks.add(name, find, on=[store.on_files(FILE)], every_s=TICK_S, while_=is_used)
    base.checks.add(
        "verifications", partial(verified.find_problems, store), on=[store.on_files(verified.FOLDER)]
    )

    failures = base.get(DiskFailures)

    async def find_failed_disks() -> list[Problem]:
        return await (base.get(FailedPrimaries).problems() if failures.all() else failures.lost_writes())

    base.checks.add(disk_failures.CHECK, find_failed_disks, every_s=TICK_S, while_=failures.all)

    def follows(job: str) -> str:
        return outage_behind(store, reader, job) or ha.recently_paused()

    conditions = base.get(Conditions)
    conditions.add("replica-outdated", outdated.find, outdated.event, follows=follows)
    conditions.add("replica-not-in-sync", alone.find, alone.event, follows=follows)
