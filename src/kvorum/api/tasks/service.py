"""Runs the background work that publishes this node's tasks and log, and removes old task logs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.api.tasks.cluster_tasks import publisher
from kvorum.api.tasks.runner import TaskRunner
from kvorum.core import reconciler
from kvorum.store import ClusterLog, Store


@asynccontextmanager
async def running(
    store: Store, runner: TaskRunner, changed: reconciler.Signal, cluster_log: ClusterLog
) -> AsyncIterator[None]:
    """Publish the tasks whenever they have ``changed``. On exit, cancel all tasks and wait for them."""
    await asyncio.to_thread(runner.recover)
    runner.resume()
    publishers = publisher(store, runner, changed), cluster_log.publisher
    try:
        async with reconciler.running(*publishers, runner.old_logs.reconciler):
            try:
                yield
            finally:
                await runner.shut_down()
    finally:
        await asyncio.to_thread(cluster_log.save)


@asynccontextmanager
async def ended_on_exit(runner: TaskRunner) -> AsyncIterator[None]:
    """On exit, cancel all tasks and wait for them. Enter this after what their clean-up needs."""
    try:
        yield
    finally:
        await runner.shut_down()
