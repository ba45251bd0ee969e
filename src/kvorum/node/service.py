"""Runs this package's services. Among other things, they publish the node's status and record its usage."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from kvorum.api.declaration import Peers
from kvorum.api.tasks.scheduler import Scheduler
from kvorum.core import reconciler
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.node import edited_files, record, stale_files
from kvorum.node.facts import Sampler
from kvorum.node.history import Recorder
from kvorum.node.history.handover import Handover
from kvorum.node.services import ServiceControl
from kvorum.store import Store, viewers
from kvorum.store.file_checks import FileChecks
from kvorum.store.node_versions import update_version_files


@asynccontextmanager
async def running(
    store: Store,
    files: FileChecks,
    sampler: Sampler,
    recorder: Recorder,
    peers: Peers,
    control: ServiceControl,
    realm_jobs: Scheduler,
    warn: Callable[[str], None],
    remove_stale_files: Callable[[], Awaitable[None]],
) -> AsyncIterator[None]:
    """Run the package's background tasks while the context is open. ``warn`` writes to the cluster's log.

    When the context ends, the recorded usage statistics (RRD) are saved to disk.
    """

    async def publish() -> float | None:
        await store.publish(record.KEY, record.encode(sampler.sample()), record.TTL_S)  # also a sign of life
        return record.LIVELY_S if viewers.exist(store) else None

    readers = [store.watch_membership, store.on_published(viewers.KEY)]
    try:
        async with reconciler.running(
            # The load of the processors can't be measured over a shorter pause.
            Reconciler("record of this node", publish, on=readers, every_s=TICK_S, pause_s=1.0),
            Reconciler(
                "nodes' versions", lambda: update_version_files(store), on=[store.on_published(record.KEY)]
            ),
            recorder.reconciler,
            Handover(store, recorder, peers).reconciler,
            Reconciler("errors in the cluster's files", lambda: edited_files.watch(store, files, warn)),
            realm_jobs.reconciler,
            Reconciler("stale files", remove_stale_files, every_s=stale_files.INTERVAL_S),
        ):
            yield
    finally:
        await recorder.close()
        await control.close()
