"""Sets up the parts of pvedaemon that run tasks, archive them and publish them to the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.paths import Paths
from kvorum.interface import Services
from kvorum.store import ClusterLog, Severity, Store
from kvorum.tasks.archive import Archive
from kvorum.tasks.cluster_tasks import TaskPublisher
from kvorum.tasks.consoles import Consoles
from kvorum.tasks.runner import TaskRunner


@asynccontextmanager
async def running(services: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Register the task services. On exit, cancel all running tasks and wait for their clean-up."""
    changed = asyncio.Event()
    archive = Archive(paths.log / "tasks")
    cluster_log = ClusterLog(store, "pvedaemon", save_path=paths.state / "clusterlog.json")

    def write_log(user: str, text: str, ok: bool) -> None:
        cluster_log.note(user, text, Severity.INFO if ok else Severity.ERROR)

    runner = TaskRunner(lambda: store.node, archive, changed.set, write_log)
    await asyncio.to_thread(runner.recover)
    services.add(TaskRunner, runner)
    services.add(Consoles, Consoles())
    services.add(Archive, archive)
    services.add(ClusterLog, cluster_log)
    publishers = [
        keep_running("publish tasks", TaskPublisher(store, runner, changed).run),
        keep_running("publish the cluster's log", cluster_log.run),
    ]
    try:
        async with cancelled_on_exit(*publishers):
            try:
                yield
            finally:
                await runner.shut_down()
    finally:
        await asyncio.to_thread(cluster_log.save)
