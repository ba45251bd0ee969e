"""Runs the background work of replication: its jobs, failovers and boot tests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.replication.copies import last_state_ids
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.spent_points import SpentPoints
from kvorum.replication.jobs import doubts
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
) -> AsyncIterator[None]:
    """Run this node's jobs while the context is open. On exit, close the connections and the replicas."""
    checked, watch = asyncio.Event(), ReplicaWatch(store, receiver)

    async def announce() -> None:
        with suppress(TimeoutError):  # a node may have come back with older volumes
            async with asyncio.timeout(FIRST_CHECK_S):
                await checked.wait()
        await failovers.run()

    loops = [
        keep_running("boot tests", tests.run),
        keep_running("replication", runner.run_forever),
        keep_running("synchronous replication", sessions.run_forever),
        keep_running("verifications", verifier.run_forever),
        keep_running("failovers", announce),
        keep_running("restore points", lambda: watch.watch_points(checked)),
        keep_running("replica volumes", watch.watch_volumes),
        keep_running("space of replicas", receiver.watch_reserve),
        keep_running("spent restore points", spent.run),
        keep_running("lost nodes", inventory.run),
        keep_running("copies", keeper.run),
        keep_running("last states", lambda: last_state_ids.publish_forever(store, last_states)),
        keep_running("downgrades", lambda: doubts.follow_downgrades(store)),
    ]
    try:
        async with cancelled_on_exit(*loops):
            yield
    finally:
        await sender.close()
        await last_states.close()
        await receiver.close()
