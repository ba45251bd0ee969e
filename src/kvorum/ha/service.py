"""Sets up HA's parts of pvedaemon: its say in operations, the agent that acts on guests, and its checks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

from kvorum.api.declaration import Router
from kvorum.api.wiring import Base, together
from kvorum.cluster.fencing import Fencing
from kvorum.cluster.qdevice import vote
from kvorum.core import loading
from kvorum.core.problems import FindProblems
from kvorum.core.reconciler import TICK_S, Reconciler, Source, running
from kvorum.guests.model.gate import Participants, Turn
from kvorum.ha import problems
from kvorum.ha.closing import Closing
from kvorum.ha.daemons.agent import GuestAgent, Guests
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.daemons.guest_pause import GuestPause
from kvorum.ha.daemons.guest_pause import Guests as Pausable
from kvorum.ha.daemons.link import SOCKET as LRM_SOCKET
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.outlook.gap_watch import GapWatch
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gaps
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.settings import replica_age
from kvorum.ha.settings.config import FENCING, RESOURCES
from kvorum.ha.status import notices as ha_notices
from kvorum.ha.status import outage_notices
from kvorum.ha.status.failures import FailureHistory
from kvorum.ha.status.reports import LISTENING
from kvorum.ha.status.rescues import Rescues
from kvorum.notifications.conditions import Conditions
from kvorum.store import Severity


def set_up(
    base: Base,
    *,
    runs_here: Callable[[int], bool],
    replicate: Callable[[str, Callable[[str], None]], Awaitable[object]],
) -> None:
    """Create what other features need from HA. ``replicate`` runs a job, before this node goes off."""
    store = base.store
    followers = base.add(Followers, Followers())
    managed = ManagedGuests(store, followers, runs_here)
    base.add(ManagedGuests, managed)
    base.add(Fencing, managed)
    closing = base.add(Closing, Closing(store))
    participants = base.get(Participants)
    participants.add(Turn.NODE, closing)
    participants.add(Turn.HA, managed)

    base.add(Prospects, Prospects(store))
    base.add(Rescues, Rescues(store))
    base.add(Measurements, Measurements(base.paths.state))
    history = base.add(FailureHistory, FailureHistory(store))
    shutdown = base.add(NodeShutdown, NodeShutdown(store, closing, base.tasks, replicate))
    base.run("failures of nodes", running(shutdown.reconciler, history.watcher, history.writer))


def set_up_agent(base: Base, guests: Guests, pausable: Pausable, runs: Callable[[int], bool]) -> None:
    """Create the agent, which is idle unless pve-ha-lrm runs. The arguments act on guests for it."""
    store, history = base.store, base.get(FailureHistory)

    def log_event(text: str, severity: Severity) -> None:
        base.note(text, severity)
        history.note_ha(text)

    pause = GuestPause(store, base.paths, pausable)
    socket = base.paths.run / LRM_SOCKET
    agent = GuestAgent(store, guests, base.tasks, socket, base.get(Followers), pause, cluster_log=log_event)
    base.get(Participants).add(Turn.HA, base.add(GuestAgent, agent), pause)

    gaps = GapWatch(store, base.get(Prospects), base.warn)
    base.services.observers.append(gaps)
    _add_checks(base, runs)
    ha_notices.register(base.get(Conditions), store)
    outage_notices.register(base.get(Conditions), store)
    base.run("ha", together(running(agent.reconciler, gaps.reconciler), _failover_loaded(base)))


def _add_checks(base: Base, runs: Callable[[int], bool]) -> None:
    store, checks = base.store, base.checks
    listening = store.on_published(LISTENING)

    def is_used() -> bool:
        return bool(store.read(RESOURCES) or store.published(LISTENING))

    def at_each_tick(name: str, find: FindProblems, *on: Source) -> None:
        checks.add(name, find, on=[store.on_files(RESOURCES), listening, *on], every_s=TICK_S, while_=is_used)

    of_guests = partial(problems.guest_problems, store, Gaps(store, base.get(Prospects)))
    at_each_tick("ha-guests", of_guests, store.on_published(vote.KEY), store.on_files("corosync.conf"))
    at_each_tick("watchdog", partial(problems.watchdog_problems, store))
    at_each_tick("ha-pause", partial(problems.pause_problems, store))
    at_each_tick("ha-paused", partial(problems.paused_guests, store, base.paths, runs))
    checks.add(
        "ha-replica-age",
        partial(replica_age.find_problems, store),
        on=[store.on_files("ha/", "replication.cfg", "datacenter.cfg")],
    )
    checks.add(
        "ha-resets",
        partial(problems.reset_problems, store, base.paths.state),
        on=[listening, store.on_files("datacenter.cfg", "corosync.conf")],
    )
    checks.add("ha-rescues", partial(problems.rescue_problems, store), on=[store.on_files("ha/")])
    checks.add(
        "fence-agents",
        partial(problems.fence_problems, store),
        on=[store.on_files(FENCING)],
        every_s=30,
        while_=lambda: store.read(FENCING),
    )


@asynccontextmanager
async def _failover_loaded(base: Base) -> AsyncIterator[None]:
    """Imports the API methods that a failover runs, because the node's disk may have failed by then."""
    store = base.store
    files = (RESOURCES, "replication.cfg")

    async def load() -> None:
        if any(map(store.read, files)) or store.names("copies") or store.published(LISTENING):
            with suppress(ImportError, OSError):  # the agent must run all the same
                await base.get(Router).preload("replication", "guests.operations")
                packages = ("ha", "guests.operations", "replication")
                await loading.load(*(f"kvorum.{name}.cluster_files" for name in packages))

    await load()
    on = [store.on_files(*files), store.on_published(LISTENING), store.watch_membership]
    async with running(Reconciler("the code of a failover", load, on=on)):
        yield
