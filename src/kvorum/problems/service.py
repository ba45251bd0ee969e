"""Registers the node's own checks, and runs the checks of all packages."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.paths import Paths
from kvorum.core.problems import Checks
from kvorum.guests import GuestManager
from kvorum.interface import Services
from kvorum.problems.checks import clock, host_name, packages, ports, storages
from kvorum.problems.checks.port_listener import PortListener
from kvorum.problems.runner import Runner
from kvorum.storage import Storages
from kvorum.store import Store

_CHECK_OF_FILE = {
    "storage.cfg": "storages",
    "jobs.cfg": "packages",
    "notifications.cfg": "packages",
    "corosync.conf": "packages",
    "datacenter.cfg": "migration-network",
}
"""Maps a file in the store to the check that runs when the file changes."""


@asynccontextmanager
async def running(services: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Register the ``Runner``, and run the checks while the context is open."""
    checks = services.checks
    checks.add("storages", partial(storages.check, services.get(Storages), store.node), every_s=15)
    checks.add(
        "packages", partial(packages.check, store, services.get(GuestManager), services.get(LocalDevice))
    )
    runner = Runner(checks, store)
    services.add(Runner, runner)
    tasks = [keep_running("checks after changes", lambda: _follow_files(store, checks))]
    if paths == Paths.system():  # ``kvorum serve`` does not own the host's name, clock and ports
        checks.add("host-name", partial(host_name.check, store), every_s=30)
        checks.add("clock", partial(clock.check, store.node), every_s=30)
        checks.add("ports", partial(ports.check, store), every_s=20)
        checks.add("migration-network", partial(ports.check_networks, store), every_s=30)
        tasks.append(keep_running("test port for migrations", PortListener(store).run))
        tasks.append(keep_running("checks after membership changes", lambda: _follow_members(store, checks)))
    tasks.append(keep_running("checks", runner.run))
    async with cancelled_on_exit(*tasks):
        yield


async def _follow_files(store: Store, checks: Checks) -> None:
    async for change in store.watch():
        if name := _CHECK_OF_FILE.get(change.path):
            checks.run_soon(name)


async def _follow_members(store: Store, checks: Checks) -> None:
    async for _ in store.watch_membership():
        checks.run_soon("ports")
        checks.run_soon("host-name")
