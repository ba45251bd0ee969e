"""Starts the parts of replication in pvedaemon: the sender, the receiver, and the runner of jobs."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.paths import Paths
from kvorum.guests import GuestManager
from kvorum.guests.migration.copies import Copies
from kvorum.guests.point_in_time import PointsInTime
from kvorum.guests.replicated import GuestReplication
from kvorum.guests.volumes.leftovers import Leftovers
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.interface import Peers, Services
from kvorum.notifications.notifier import Notifier
from kvorum.replication.boot_tests import BootTests
from kvorum.replication.copies import ReplicaCopies
from kvorum.replication.failover_disks import Failovers
from kvorum.replication.last_state import LastStates
from kvorum.replication.replicas import Replicas
from kvorum.replication.requirements import Requirements
from kvorum.replication.rollback import Rollback
from kvorum.replication.runner import Runner
from kvorum.replication.source import Sender
from kvorum.replication.storages import StorageVolumes
from kvorum.replication.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Store


@asynccontextmanager
async def running(services: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Register ``Receiver`` and ``Runner``, and run this node's jobs while the context is open."""
    storages, points = services.get(Storages), services.get(PointsInTime)
    folder = paths.run / "replication"
    manager = services.get(GuestManager)
    replicas = Replicas(StorageVolumes(storages, store), paths.state / "replicas")
    receiver = Receiver(store, storages, replicas, folder, manager.is_held)
    services.add(Receiver, receiver)
    services.add(GuestReplication, Requirements(store, storages))
    peers = services.find(Peers)
    failovers = Failovers(manager, storages, services.get(Unfinished), receiver)
    services.add(Failovers, failovers)
    last_states = LastStates(manager, storages, receiver, paths.state / "last-states")
    receiver.before_run = last_states.begin
    receiver.on_renamed = last_states.record_rename
    services.get(Leftovers).keepers.append(last_states)
    if peers is None:
        yield  # this process can't call other nodes
        return
    sender = Sender(manager, storages, points, peers, folder)
    runner = Runner(store, sender, receiver, points)
    services.add(Rollback, Rollback(manager, storages, sender, paths.state / "unsaved-rollbacks"))
    services.add(Sender, sender)
    copies = ReplicaCopies(manager, storages, points, sender, receiver, runner.run)
    runner.on_arrived = copies.arrived
    services.add(Copies, copies)
    services.add(Runner, runner)
    tests = BootTests(manager, storages, services.get(Unfinished), replicas, paths.state / "boot-tests")
    if (notifier := services.find(Notifier)) is not None:
        runner.notify = tests.notify = notifier.notify
    services.add(BootTests, tests)
    loops = [
        keep_running("boot tests", tests.run),
        keep_running("replication", runner.run_forever),
        keep_running("failovers", failovers.run),
    ]
    try:
        async with cancelled_on_exit(*loops):
            yield
    finally:
        await sender.close()
        await receiver.close()
