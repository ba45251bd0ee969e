"""Registers the node's own checks, and runs the checks of all packages."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from kvorum.api.wiring import Base, Phase
from kvorum.cluster.keys import page_certificate
from kvorum.cluster.keys.page_certificate import FORMER
from kvorum.cluster.qdevice import vote
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.size import size_problems
from kvorum.core import reconciler
from kvorum.core.background import cancelled_on_exit
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.core.problems import Checks
from kvorum.core.reconciler import TICK_S, Reconciler, Source
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.host_network import kernel
from kvorum.monitoring.problems import acknowledgements, notices, openings, report
from kvorum.monitoring.problems.causes import by_cause
from kvorum.monitoring.problems.checks import (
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
from kvorum.monitoring.problems.checks.port_listener import KEY as TEST_PORTS
from kvorum.monitoring.problems.checks.port_listener import PortListener
from kvorum.monitoring.problems.findings import listed, open_errors, surroundings
from kvorum.monitoring.problems.runner import Runner
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.heartbeat import Heartbeat
from kvorum.notifications.senders import Senders
from kvorum.storage import Storages
from kvorum.store import Edit, Store, edit_files

EXPIRY_S = 5.0
"""The shortest pause between two looks for acknowledgements that have ended."""
_SILENT = frozenset({"node-offline", "node-away", "node-silent", "node-returning"})


def set_up(base: Base) -> None:
    """Run the checks of all features, and tell of their problems."""
    store, checks, installed = base.store, base.checks, base.host.installed
    runner = base.add(Runner, Runner(checks, store))
    base.run("problems", running(store, checks, runner, installed=installed), Phase.CHECKS)
    notices.register(base.get(Conditions), store)


def set_up_own_checks(base: Base) -> None:
    """Add the checks that belong to no feature, and the heartbeat that says that all is well."""
    store, checks = base.store, base.checks
    manager = base.get(GuestManager)
    add_checks(checks, manager.storages, manager, base.get(LocalDevice), installed=base.host.installed)
    base.run("openings", reconciler.running(openings.follower(store, checks)))

    calls = Heartbeat(store, base.get(Senders), partial(open_errors, store))
    checks.add("heartbeat", calls.problems, on=[store.on_files("priv/heartbeat")])
    base.run("heartbeat", reconciler.running(calls.reconciler))


def add_image_check(checks: Checks, node: str, root: Path = Path("/")) -> None:
    """Add the check of a node that was installed from the image. Other nodes don't load it."""
    if (root / "etc/issue.d/kvorum.issue").exists():  # only the image's installer writes this file
        from kvorum.monitoring.problems.checks import image

        checks.add("image", partial(image.check, node, root), every_s=image.EVERY_S)


def add_checks(
    checks: Checks, node_storages: Storages, manager: GuestManager, device: LocalDevice, *, installed: bool
) -> None:
    """Add the node's own checks. Only an ``installed`` node owns the host's name, clock, disks and ports."""
    store = manager.store
    members, vms = store.watch_membership, f"nodes/{store.node}/qemu-server/"
    needs = store.on_files("jobs.cfg", "notifications.cfg", "corosync.conf", "user.cfg", vms)
    checks.add(
        "storages",
        partial(storages.check, node_storages, store.node),
        on=[store.on_files("storage.cfg"), partial(storages.failures, store)],
    )
    checks.add("packages", partial(packages.check, store, manager, device), on=[needs])
    if installed or os.geteuid() == 0:  # the programs of another user have no privileges to lose
        checks.add("sandbox", partial(sandbox.check, store.node), every_s=3600)
    if installed:
        checks.add("host-name", partial(host_name.check, store), on=[members, kernel.changes], every_s=30)
        checks.add("root-password", partial(root_password.check, store.node, HostFiles()))
        add_image_check(checks, store.node)
        checks.add("clock", partial(clock.check, store.node), every_s=30)
        find = partial(file_systems.check, store.node, file_systems.folders(Paths.system()))
        checks.add("file-systems", find, every_s=file_systems.EVERY_S)
        voting = [store.on_published(vote.KEY), store.on_files("corosync.conf")]
        checks.add("qdevice", qdevice.DeviceCheck(store, device).find, on=voting, every_s=30)
        former = partial(page_certificate.find_problems, store)
        checks.add(
            "former-certificate", former, on=[store.on_files(f"nodes/{store.node}/{FORMER}.pem"), members]
        )
        checks.add("cluster-size", partial(size_problems, store), on=[members])
        checks.add(
            "ports", partial(ports.check, store), every_s=20, on=[members, store.on_published(TEST_PORTS)]
        )
        on: list[Source] = [members, kernel.changes, store.on_files("datacenter.cfg")]
        checks.add("migration-network", partial(ports.check_networks, store), on=on)


@asynccontextmanager
async def running(store: Store, checks: Checks, runner: Runner, *, installed: bool) -> AsyncIterator[None]:
    """Run the checks while the context is open."""

    async def expire() -> None:
        if store.membership.quorate:
            await expire_acknowledgements(store)

    expiry = Reconciler(
        "acknowledgements of problems",
        expire,
        on=[store.on_files(acknowledgements.FILE), store.on_published(report.KEY)],
        every_s=TICK_S,  # some entries follow from the nodes' figures
        while_=lambda: acknowledgements.parse(Edit(store).text(acknowledgements.FILE)),
        pause_s=EXPIRY_S,
    )
    of_ports = (ports.announce_start(store), PortListener(store).run()) if installed else ()
    async with cancelled_on_exit(*map(asyncio.create_task, (*of_ports, runner.run(), expiry.run()))):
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
