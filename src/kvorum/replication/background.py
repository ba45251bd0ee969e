"""Runs the background work of replication: its jobs, failovers and boot tests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from kvorum.core import reconciler
from kvorum.core.background import cancelled_on_exit
from kvorum.replication.copies import last_state_ids
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.spent_points import SpentPoints
from kvorum.replication.copies.stray_points import StrayPoints
from kvorum.replication.jobs.boot_tests import BootTests
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.jobs.verifier import Verifier
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver
from kvorum.replication.transfer.watch import ReplicaWatch
from kvorum.store import Store

FIRST_CHECK_S = 5.0
"""How long the first announcement of this node's replicas waits for the check of their volumes."""


@asynccontextmanager
async def running(
    store: Store,
    runner: Runner,
    failovers: Failovers,
    tests: BootTests,
    sender: Sender,
    receiver: Receiver,
    inventory: Inventory,
    keeper: CopyKeeper,
    last_states: LastStates,
    sessions: Sessions,
    verifier: Verifier,
    spent: SpentPoints,
    strays: StrayPoints,
) -> AsyncIterator[None]:
    """Run this node's jobs while the context is open. On exit, close the connections and the replicas."""
    watch = ReplicaWatch(store, receiver)

    async def announce() -> None:
        with suppress(TimeoutError):  # a node may have come back with older volumes
            async with asyncio.timeout(FIRST_CHECK_S):
                await watch.checked.wait()
        await failovers.announcer.run()

    work = reconciler.running(
        tests.reconciler, sessions.reconciler, verifier.reconciler, spent.reconciler, inventory.reconciler,
        failovers.waker, keeper.waker, watch.points, watch.volumes, receiver.reserve_watch,
        last_state_ids.publisher(store, last_states), keeper.tenures.reconciler, strays.reconciler,
    )  # fmt: skip
    async with AsyncExitStack() as stack:
        for service in (receiver, last_states, sender, tests, sessions):
            stack.push_async_callback(service.close)
        async with runner.running(), work, cancelled_on_exit(asyncio.create_task(announce())):
            yield
