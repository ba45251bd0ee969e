"""Registers the node's own checks, and runs the checks of all packages."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.errors import KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.core.problems import Checks
from kvorum.lifecycle.manager import GuestManager
from kvorum.problems import acknowledgements, report
from kvorum.problems.causes import by_cause
from kvorum.problems.checks import (
    clock,
    file_systems,
    host_name,
    packages,
    ports,
    qdevice,
    root_password,
    sandbox,
    storages,
)
from kvorum.problems.checks.port_listener import PortListener
from kvorum.problems.findings import listed, surroundings
from kvorum.problems.runner import Runner
from kvorum.storage import Storages
from kvorum.store import Edit, Store, edit_files

log = logging.getLogger(__name__)

EXPIRY_S = 5.0
"""How often a node looks for acknowledgements that have ended, in seconds."""
_SILENT = frozenset({"node-offline", "node-silent"})
_CHECK_OF_FILE = {
    "storage.cfg": "storages",
    "jobs.cfg": "packages",
    "notifications.cfg": "packages",
    "corosync.conf": "packages",
    "datacenter.cfg": "migration-network",
}
"""Maps a file in the store to the check that runs when the file changes."""


def add_checks(
    checks: Checks, node_storages: Storages, manager: GuestManager, device: LocalDevice, *, installed: bool
) -> None:
    """Add the node's own checks. Only an ``installed`` node owns the host's name, clock, disks and ports."""
    store = manager.store
    checks.add("storages", partial(storages.check, node_storages, store.node), every_s=15)
    checks.add("packages", partial(packages.check, store, manager, device))
    if installed or os.geteuid() == 0:  # the programs of another user have no privileges to lose
        checks.add("sandbox", partial(sandbox.check, store.node), every_s=3600)
    if installed:
        checks.add("host-name", partial(host_name.check, store), every_s=30)
        checks.add("root-password", partial(root_password.check, store.node, HostFiles()))
        checks.add("clock", partial(clock.check, store.node), every_s=30)
        find = partial(file_systems.check, store.node, file_systems.folders(Paths.system()))
        checks.add("file-systems", find, every_s=file_systems.EVERY_S)
        checks.add("qdevice", qdevice.DeviceCheck(store, device).find, every_s=30)
        checks.add("ports", partial(ports.check, store), every_s=20)
        checks.add("migration-network", partial(ports.check_networks, store), every_s=30)


@asynccontextmanager
async def running(store: Store, checks: Checks, runner: Runner, *, installed: bool) -> AsyncIterator[None]:
    """Run the checks while the context is open."""
    tasks = [keep_running("checks after changes", lambda: _follow_files(store, checks))]
    if installed:
        tasks.append(asyncio.create_task(ports.announce_start(store), name="announce the start"))
        tasks.append(keep_running("test port for migrations", PortListener(store).run))
        tasks.append(keep_running("checks after membership changes", lambda: _follow_members(store, checks)))
    tasks.append(keep_running("checks", runner.run))
    tasks.append(keep_running("acknowledgements of problems", lambda: _keep_expiring(store)))
    async with cancelled_on_exit(*tasks):
        yield


async def expire_acknowledgements(store: Store) -> None:
    """Remove the acknowledgements whose problems have ended or got worse. Raises ``KvorumError``."""

    def change(edit: Edit) -> None:
        if not (before := acknowledgements.parse(edit.text(acknowledgements.FILE))):
            return
        findings = listed(store, store.published(report.KEY), lambda path, privilege: True)
        silent = {each.problem.object.id for each in findings if each.problem.code in _SILENT}
        after = acknowledgements.remaining(before, by_cause(findings, surroundings(store)), silent)
        if after != before:
            edit.write(acknowledgements.FILE, acknowledgements.render(after))

    await edit_files(store, change, who="root@pam")


async def _keep_expiring(store: Store) -> None:
    while True:
        await asyncio.sleep(EXPIRY_S)  # reports have no events
        try:
            if store.membership.quorate:
                await expire_acknowledgements(store)
        except KvorumError as error:
            log.debug("can't end the acknowledgements of problems now: %s", error)


async def _follow_files(store: Store, checks: Checks) -> None:
    async for change in store.watch():
        if name := _CHECK_OF_FILE.get(change.path):
            checks.run_soon(name)
        if change.path == "storage.cfg":
            checks.run_soon("backup-keys")
        if change.path.endswith((".cfg", ".cron", ".fw")):
            checks.run_soon("files")


async def _follow_members(store: Store, checks: Checks) -> None:
    async for _ in store.watch_membership():
        checks.run_soon("ports")
        checks.run_soon("host-name")
