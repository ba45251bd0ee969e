"""Runs this package's services. Among other things, they publish the node's status and record its usage."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.errors import KvorumError
from kvorum.node import edited_files, record
from kvorum.node.facts import Sampler
from kvorum.node.history import Recorder
from kvorum.node.services import ServiceControl
from kvorum.store import Store
from kvorum.store.file_checks import FileChecks
from kvorum.store.node_versions import update_version_files
from kvorum.tasks.scheduler import Scheduler

log = logging.getLogger(__name__)


@asynccontextmanager
async def running(
    store: Store,
    files: FileChecks,
    sampler: Sampler,
    recorder: Recorder,
    control: ServiceControl,
    realm_jobs: Scheduler,
    warn: Callable[[str], None],
    remove_stale_files: Callable[[], Awaitable[None]],
) -> AsyncIterator[None]:
    """Run the package's background tasks while the context is open. ``warn`` writes to the cluster's log.

    When the context ends, the recorded usage statistics (RRD) are saved to disk.
    """
    tasks = [
        keep_running("publish node record", lambda: _publish(sampler, store)),
        keep_running("note nodes' versions", lambda: _track_node_versions(store)),
        keep_running("record history", recorder.run),
        keep_running("watch the cluster's files", lambda: edited_files.watch(store, files, warn)),
        keep_running("realm-sync jobs", realm_jobs.reconciler.run),
        keep_running("stale files", remove_stale_files),
    ]
    try:
        async with cancelled_on_exit(*tasks):
            yield
    finally:
        await recorder.close()
        await control.close()


async def _publish(sampler: Sampler, store: Store) -> None:
    """Measure this node's status, and publish it in the store every ``record.INTERVAL_S`` seconds.

    While the store is not available, the measurements are not published.
    """
    while True:
        try:
            await store.publish(record.KEY, record.encode(sampler.sample()), record.TTL_S)
        except KvorumError as error:
            log.info("can't publish the record of this node: %s", error)
        await asyncio.sleep(record.INTERVAL_S)


async def _track_node_versions(store: Store) -> None:
    """Keep the store's copy of each node's Kvorum version up to date.

    This has to poll, because no event signals a version change.
    """
    while True:
        try:
            await update_version_files(store)
        except KvorumError as error:
            log.info("can't record the versions of the nodes: %s", error)
        await asyncio.sleep(record.INTERVAL_S)
