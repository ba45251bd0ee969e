"""Finds the reasons why a node must not be reset, cut off or lose its power for a test."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from collections.abc import Iterable
from pathlib import Path

from kvorum.api.declaration import Context
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.keys.node_files import local_addresses
from kvorum.cluster.status.current import configuration_of, present_shape
from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import named
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.fit import local_disks
from kvorum.guests.model.registry import containers
from kvorum.ha.daemons.fence_agents import devices_of
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.model import Mode, vmid_of
from kvorum.ha.outlook.late_qdevice import late_qdevice_warnings
from kvorum.ha.outlook.node_loss import survivors
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.reports import ENABLE, crm_reports, lrm_reports
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.replication.copies import last_state_ids
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.source import replicated
from kvorum.storage import Storages
from kvorum.storage.problems import fragility
from kvorum.store import Store
from kvorum.workflows.rolling_update import stored
from kvorum.workflows.rolling_update.local import INTERRUPTIBLE
from kvorum.workflows.rolling_update.record import State

_CEPH = Path("/var/lib/ceph")


def has_ha(store: Store) -> bool:
    """Returns whether HA runs on all nodes, and is armed."""
    reporting = lrm_reports(store).keys() & crm_reports(store).keys()
    return reporting >= {*store.membership.nodes} and read_status(store).disarm is None


async def in_cluster(ctx: Context, node: str, *, needs_ha: bool) -> list[str]:
    """Returns the obstacles that any node can see, as sentences."""
    store, membership = ctx.store, ctx.store.membership
    if len(membership.nodes) < 2:
        return [f"Another node must watch {node}, so this test needs a cluster."]
    if offline := sorted({*membership.nodes} - {*membership.online}):
        return [f"This test needs all nodes. Start {', '.join(offline)} first."]
    if (update := stored.read_usable(store)) and update.state is State.RUNNING:
        return ["An update of the cluster is running, and may reboot another node. Wait for its end."]
    found = []
    situation = ctx.service(Prospects).situation()
    others = survivors(node, (await present_shape(store))[0], situation)
    if not others.quorate:
        found.append(f"The cluster has no quorum without {node}. It needs a third node or a working QDevice.")
    elif hit := [each.node for each in others.resets] + [each.node for each in others.pauses]:
        names = ", ".join(hit)
        found.append(f"Without {node}, HA would stop the guests of {names} too. Run on every node: {ENABLE}")
    elif situation.armed - {node} and (configuration := configuration_of(store)):
        found += late_qdevice_warnings(configuration, Timing())
    if node == store.node:
        found.append(f"{node} can't watch its own failure. Start this test on another node.")
    if not has_ha(store):
        return found + needs_ha * [f"This test needs HA, and HA must be armed. Run on every node: {ENABLE}"]
    if (report := lrm_reports(store)[node]).watchdog.problem:
        found.append(f"{node} has no usable watchdog. {report.watchdog.problem}")
    if report.mode is Mode.MAINTENANCE or node in read_status(store).maintenance:
        found.append(f"{node} is in maintenance, so HA would move the test VM away. End the maintenance.")
    return found


def against_outage(store: Store, node: str) -> list[str]:
    """Returns why an outage would reset a node or switch it off, as sentences."""
    found, report = [], lrm_reports(store).get(node)
    if report is not None and report.pause_obstacle:
        found.append(
            f"{node} can't pause its HA guests, so an outage would reset it. {report.pause_obstacle}"
        )
    if devices_of(store, node):
        found.append(f"A fence device would switch {node} off in an outage. Test that with a drill instead.")
    return found


async def on_this_node(ctx: Context) -> list[str]:
    """Returns the obstacles that only the node itself knows for certain, as sentences."""
    store, node, storages = ctx.store, ctx.store.node, ctx.service(Storages)
    found = []

    def add(vmids: Iterable[int], sentence: str) -> None:
        if others := sorted(vmid for vmid in vmids if not is_selftest(store, vmid)):
            found.append(sentence.format(named(others, containers(store.guests()))))

    if reason := await fragility(storages, node) or await ceph_needs(_CEPH):
        found.append(f"Ceph may need {node}: {reason}.")
    for entry in storages.config().entries:
        server = entry.options.get("server") or entry.options.get("portal", "")
        has_disks = entry.holds_disks or entry.type == "iscsi"  # below LVM, its content is "none"
        if server and has_disks and not entry.disabled and await _is_this_node(server):
            found.append(f"{node} is the server of storage '{entry.id}'. Choose another node.")
    add(await _only_copies(ctx), f"{node} holds the only disks of {{}}. Replicate or migrate that first.")
    running = {guest.vmid for guest in ctx.service(GuestManager).all_running()}
    add(running, f"{node} runs {{}}. Migrate or shut down its guests first.")
    managed = {vmid_of(sid) for sid, each in read_status(store).resources.items() if node in each.locations}
    add(managed - running, f"HA would take {{}} away from {node}. Migrate that first.")
    for upid in (record.upid for record in ctx.service(TaskRunner).running()):
        if upid.type not in INTERRUPTIBLE and not is_selftest(store, upid.id):
            found.append(f"{node} runs the task '{upid.type}'. Wait for its end.")
    return found


async def _only_copies(ctx: Context) -> set[int]:
    store, storages, registry = ctx.store, ctx.service(Storages), ctx.service(GuestManager).registry
    reader, shared = FreshnessReader(store), [each.id for each in storages.config().entries if each.shared]
    found = set()
    for vmid in registry.vmids():
        config = registry.config(vmid)
        has_replica = any(each.usable and each.node != store.node for each in reader.of(vmid))
        if local_disks(config, shared).keys() - (replicated(config, storages) if has_replica else {}).keys():
            found.add(vmid)
    copied = {vmid for vmid, nodes in reader.copies().items() if store.node in nodes}
    for vmid in copied | last_state_ids.read(store):
        survey = await ctx.service(Inventory).survey(vmid)
        if survey.doubt() and {copy.node for copy in survey.copies} == {store.node}:
            found.add(vmid)
    return found


async def _is_this_node(server: str) -> bool:
    match = re.fullmatch(r"\[(.*)\](?::\d+)?|([^:]*):\d+", server)
    with contextlib.suppress(OSError, ValueError):
        answers = await asyncio.to_thread(socket.getaddrinfo, match[1] or match[2] if match else server, None)
        return not {"127.0.1.1", *local_addresses()}.isdisjoint(answer[4][0] for answer in answers)
    return False


async def ceph_needs(folder: Path) -> str:
    """Returns why Ceph can't spare the daemons that have their data in ``folder``, as a clause, or ""."""

    def daemons(kind: str) -> list[str]:
        packaged = [path.name.partition("-")[2] for path in folder.glob(f"{kind}/*-*")]
        return sorted(packaged + [path.name.partition(".")[2] for path in folder.glob(f"*/{kind}.*")])

    for kind in ("mon", "osd", "mds"):
        if ids := await asyncio.to_thread(daemons, kind):
            command = ["ceph", kind, "ok-to-stop", *ids]
            with contextlib.suppress(KvorumError, OSError):
                if (await programs.run(command, 10.0)).status == 0:
                    continue
            return f"'{' '.join(command)}' fails there"
    return ""
