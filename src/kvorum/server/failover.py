"""Builds the components ``replication`` and ``ha``, whose triggers are in ``components.py``."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

from kvorum.api.declaration import ROOT, Router
from kvorum.cluster.qdevice import vote
from kvorum.core.loading import load
from kvorum.core.problems import Problem
from kvorum.core.reconciler import TICK_S
from kvorum.core.recovery import Recovery
from kvorum.core.stopwatches import Stopwatches
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.migrations import Migrations
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.ha import problems as ha_problems
from kvorum.ha import service as ha_service
from kvorum.ha.closing import waits_to_go_off
from kvorum.ha.daemons.agent import GuestAgent
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.daemons.guest_pause import GuestPause
from kvorum.ha.daemons.link import SOCKET as LRM_SOCKET
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.outlook.gap_watch import GapWatch
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gaps
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.settings import replica_age
from kvorum.ha.status import notices as ha_notices
from kvorum.ha.status import outage_notices
from kvorum.ha.status.failures import FailureHistory
from kvorum.ha.status.reports import LISTENING
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.notifier import Notifier
from kvorum.replication import service as replication_service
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
from kvorum.replication.records import verified
from kvorum.replication.records.descent import Descent
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.holds import ReplicaHolds
from kvorum.replication.records.indexes import Indexes, LastStateClaims, ReplicaClaims
from kvorum.replication.sync.problems import GuestsAlone
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.session_host import SessionHost
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.server.activation import Base, Part, together
from kvorum.server.components import FirstBorrower
from kvorum.server.ha_guests import NodeGuests
from kvorum.server.ha_pausable import PausableGuests
from kvorum.storage.renames import Renames
from kvorum.store import Severity


def replication(base: Base) -> Part:
    """Create the services of replication, and give them their say in operations and removals."""
    add, store, storages, state = base.services.add, base.store, base.storages, base.paths.state
    get, marks = base.services.get, Marks(store)
    manager, points, notify = get(GuestManager), get(PointsInTime), get(Notifier).notify
    ha, unfinished = get(ManagedGuests), get(Unfinished)
    failures = get(DiskFailures)
    _copies(base)
    receiver, keeper, failovers, inventory = get(Receiver), get(CopyKeeper), get(Failovers), get(Inventory)
    replicas, last_states = receiver.replicas, get(LastStates)
    wanted = Stopwatches(state / "wanted-replicas.json")
    sender = add(Sender, Sender(manager, storages, points, base.peers, base.paths.replication_run, wanted))
    reader = get(FreshnessReader)
    sessions = add(
        Sessions, Sessions(manager, storages, points, sender, partial(waits_to_go_off, store), failures)
    )
    add(FailedPrimaries, FailedPrimaries(manager, failures, sender, base.peers, ha.end_error))
    add(Descent, Descent(manager))
    borrowers = add(Borrowers, Borrowers(manager, storages, points, marks, sessions))
    follower = add(Follower, Follower(manager, storages, sender, marks, reader, borrowers, sessions))
    on_change = partial(base.services.checks.run_soon, "replication")
    runner = add(Runner, Runner(store, follower, points, keeper, notify, on_change))
    copies = ReplicaCopies(
        manager,
        storages,
        points,
        sender,
        receiver,
        runner.run,
        keeper.settle,
        inventory.survey,
        sessions.standing,
    )
    add(Copies, copies)
    tests = BootTests(manager, storages, unfinished, replicas, state / "boot-tests", notify)
    add(BootTests, tests)
    rollback = add(Rollback, Rollback(manager, storages, sender, state / "unsaved-rollbacks"))
    spent = add(SpentPoints, SpentPoints(manager, storages, replicas))
    part = replication_service.running(
        store,
        runner,
        failovers,
        tests,
        sender,
        receiver,
        inventory,
        keeper,
        last_states,
        sessions,
        _verifier(base),
        spent,
        add(StrayPoints, StrayPoints(store, storages, receiver, sender, inventory)),
    )
    _watch_replicas(base, get(Conditions))
    others = [
        each for each in base.participants if each is not failures and not isinstance(each, FirstBorrower)
    ]
    base.participants[:] = [
        *others, marks, Requirements(store, storages), PrimaryGuard(manager, keeper, get(Recoveries)),
        failures, get(FailedPrimaries), sessions, borrowers, get(Descent),
    ]  # fmt: skip
    get(Recovery).add(keeper.finisher, failovers.finisher, rollback.finisher, tests.finisher)
    return part


def _copies(base: Base) -> None:
    """Create the services that keep this node's replicas and last states."""
    add, get = base.services.add, base.services.get
    store, storages, state = base.store, base.storages, base.paths.state
    manager, ha, unfinished = get(GuestManager), get(ManagedGuests), get(Unfinished)
    indexes = Indexes(state)
    replicas = Replicas(StorageVolumes(storages, store), indexes)
    receiver: Receiver = Receiver(
        store,
        storages,
        replicas,
        get(Renames),
        SessionHost(
            store, storages, replicas, manager.starter.resources, base.paths.sync_sessions, state / "overlays"
        ),
        ReplicaHolds(store, Stopwatches(state / "undo-replicas.json")),
        base.paths.replication_run,
        is_busy=lambda vmid: manager.gate.busy(vmid) is not None,
        before_run=lambda request: last_states.before_run(request),
        after_run=lambda request: last_states.after_run(request),
    )
    tenures = Tenures(manager, state / "primaries")
    add(Receiver, receiver)
    last_states: LastStates = add(
        LastStates,
        LastStates(manager, storages, receiver, tenures, lambda vmid: inventory.doubt(vmid)),
    )
    inventory: Inventory = add(
        Inventory, Inventory(manager, storages, base.peers, receiver, last_states, get(DiskFailures))
    )
    history = get(FailureHistory)
    promoter = add(Promoter, Promoter(manager, storages, unfinished, receiver))
    add(CopyKeeper, CopyKeeper(manager, receiver, promoter, inventory, last_states))
    recoveries = Recoveries(
        manager, storages, unfinished, receiver, promoter, inventory, last_states, ha.max_replica_age,
        on_switched=history.note_ha,
    )  # fmt: skip
    add(Recoveries, recoveries)
    add(Failovers, Failovers(manager, storages, promoter, receiver, last_states))
    add(Deletion, Deletion(manager, storages, receiver, inventory, last_states))
    base.keepers.extend([last_states, JoblessReplicas(store, replicas)])
    base.claimants[1:1] = [ReplicaClaims(indexes), LastStateClaims(indexes)]


def _verifier(base: Base) -> Verifier:
    get, checks = base.services.get, base.services.checks
    checks.add(
        "verifications",
        partial(verified.find_problems, base.store),
        on=[base.store.on_files(verified.FOLDER)],
    )
    on_change = partial(checks.run_soon, "verifications")
    verifier = Verifier(get(GuestManager), get(Sender), get(Sessions), get(Runner), on_change)
    return base.services.add(Verifier, verifier)


def _watch_replicas(base: Base, conditions: Conditions) -> None:
    store, get, checks = base.store, base.services.get, base.services.checks
    reader, runner, announcement = get(FreshnessReader), get(Runner), get(Failovers).announcement
    outdated, alone = OutdatedReplicas(store, reader), GuestsAlone(store, reader)
    catch_ups = CatchUps(store, reader)

    def follows(job: str) -> str:
        return outage_behind(store, reader, job) or outage_notices.recently_paused(store)

    async def find() -> list[Problem]:
        faults = await find_problems(store, reader, runner.is_due, announcement.left_out, runner.is_excused)
        return faults + await catch_ups.problems()

    checks.add("replication", find, every_s=TICK_S)
    checks.add(
        "kept-copies",
        partial(copy_problems.find_problems, store, base.storages, get(LastStates), get(Receiver).replicas),
        every_s=TICK_S,
    )
    thinned = partial(copy_problems.find_thinned, store, get(Receiver).replicas, get(Follower).gave_way_at)
    checks.add("thinned-replicas", thinned, every_s=TICK_S)
    checks.add("sync-replication", alone.problems, every_s=TICK_S)
    conditions.add("replica-outdated", outdated.find, outdated.event, follows=follows)
    conditions.add("replica-not-in-sync", alone.find, alone.event, follows=follows)


def ha(base: Base) -> Part:
    """Create HA's agent and its checks."""
    services, store = base.services, base.store
    services.add(Measurements, Measurements(base.paths.state))
    prospects, get = services.get(Prospects), services.get
    gaps = GapWatch(store, prospects, base.warn)
    services.observers.append(gaps)
    services.checks.add(
        "ha-guests",
        partial(ha_problems.guest_problems, store, Gaps(store, prospects)),
        on=[store.on_published(vote.KEY), store.on_files("corosync.conf")],
        every_s=TICK_S,
    )
    services.checks.add(
        "ha-replica-age",
        partial(replica_age.find_problems, store),
        on=[store.on_files("ha/", "replication.cfg", "datacenter.cfg")],
    )
    services.checks.add("watchdog", partial(ha_problems.watchdog_problems, store), every_s=TICK_S)
    services.checks.add("ha-pause", partial(ha_problems.pause_problems, store), every_s=TICK_S)
    running = get(GuestManager).running
    paused = partial(ha_problems.paused_guests, store, base.paths, lambda vmid: running(vmid) is not None)
    services.checks.add("ha-paused", paused, every_s=TICK_S)
    services.checks.add(
        "ha-resets",
        partial(ha_problems.reset_problems, store, base.paths.state),
        on=[store.on_published(LISTENING), store.on_files("datacenter.cfg", "corosync.conf")],
    )
    services.checks.add("ha-rescues", partial(ha_problems.rescue_problems, store), on=[store.on_files("ha/")])
    services.checks.add("fence-agents", partial(ha_problems.fence_problems, store), every_s=30)
    ha_notices.register(get(Conditions), store)
    outage_notices.register(get(Conditions), store)
    history = services.get(FailureHistory)

    def log_event(text: str, severity: Severity) -> None:
        base.cluster_log.note(ROOT, text, severity)
        history.note_ha(text)

    guests = NodeGuests(
        get(GuestManager),
        get(Migrations),
        get(HostGuests),
        get(NodeShutdown),
        get(Failovers),
        get(DiskFailures),
    )
    pausable = PausableGuests(get(GuestManager), get(ContainerVolumes), base.paths)
    pause = GuestPause(store, base.paths, pausable)
    agent = GuestAgent(
        store,
        services.add(NodeGuests, guests),
        base.tasks,
        base.paths.run / LRM_SOCKET,
        get(Followers),
        pause,
        cluster_log=log_event,
    )
    base.participants[:0] = [services.add(GuestAgent, agent), pause]
    return together(ha_service.running(agent, gaps), _loaded(get(Router)))


@asynccontextmanager
async def _loaded(router: Router) -> AsyncIterator[None]:
    """Imports the rest of what a failover runs, because the node's disk may have failed by then."""
    with suppress(ImportError, OSError):  # the agent must run all the same
        await router.preload("replication", "guests.operations")
        await load(*(f"kvorum.{name}.cluster_files" for name in ("ha", "guests.operations", "replication")))
    yield
