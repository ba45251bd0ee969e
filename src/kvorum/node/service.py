"""Runs this package's services. Among other things, they publish the node's status and record its usage."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.guests import GuestManager
from kvorum.interface import Services
from kvorum.node import edited_files, network_probe, network_problems, realm_sync, record
from kvorum.node.facts import Sampler
from kvorum.node.history import Databases, Recorder
from kvorum.node.host_files import HostFiles
from kvorum.node.network_apply import NetworkChange
from kvorum.node.network_host import NetworkHost
from kvorum.node.services import ServiceControl
from kvorum.node.updates import Updates
from kvorum.store import ClusterLog, Severity, Store
from kvorum.store.node_versions import update_version_files

log = logging.getLogger(__name__)


@asynccontextmanager
async def running(services: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Register the package's services, and run their background tasks while the context is open.

    When the context ends, the recorded usage statistics (RRD) are saved to disk.
    """
    guests = services.find(GuestManager)
    sampler = Sampler(lambda: guests.starter.facts.accelerator if guests is not None else "")
    recorder = Recorder(store, sampler, Databases(paths.run / "rrd", paths.state / "rrd"))
    control = ServiceControl()
    services.add(Sampler, sampler)
    services.add(Recorder, recorder)
    services.add(ServiceControl, control)
    services.add(Updates, Updates())
    files = HostFiles()
    services.add(HostFiles, files)
    host = NetworkHost()
    services.add(NetworkHost, host)
    change = NetworkChange(
        files, host, lambda: network_probe.probe_reachability(store), paths.run / "network-change.json"
    )
    services.add(NetworkChange, change)
    services.checks.add(network_problems.CHECK, lambda: network_problems.find(store, files, host, change))
    tasks = [
        asyncio.create_task(_recover_network(change), name="network"),
        keep_running("publish node record", lambda: _publish(sampler, store)),
        keep_running("note nodes' versions", lambda: _track_node_versions(store)),
        keep_running("record history", recorder.run),
        keep_running("watch the cluster's files", lambda: _watch_files(services, store)),
        keep_running("realm-sync jobs", realm_sync.scheduler(services, store).run),
    ]
    try:
        async with cancelled_on_exit(*tasks):
            yield
    finally:
        await recorder.close()
        await control.close()


async def _watch_files(services: Services, store: Store) -> None:
    """Watch the cluster's files for errors.

    Every node writes the errors to its own log. One node also writes each new error to the cluster log.
    """

    def on_new_error(message: str) -> None:
        if log := services.find(ClusterLog):
            log.note("root@pam", message, Severity.WARNING)

    await edited_files.watch(store, on_new_error)


async def _recover_network(change: NetworkChange) -> None:
    try:
        await change.recover()
    except KvorumError as error:
        log.error("network configuration: %s", error)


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
