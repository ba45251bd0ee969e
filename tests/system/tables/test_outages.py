"""Tests that no long operation leaves anything behind when the network fails in its middle.

No daemon restarts. Each operation runs on a guest outside HA, which goes on, and on one that HA pauses.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass
from unittest.mock import AsyncMock

import pytest
from driven_clock import elapse
from outages import Network, network_fixture  # noqa: F401
from three_nodes import NAMES, ThreeNodes, until

from kvorum.core.guest_errors import GuestError
from kvorum.core.recovery import MIN_PAUSE_S, Recovery, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.snapshots.snapshots import Snapshots

VM = "/nodes/n1/qemu/100"
PROMPT_S = 30.0
"""Generous for a busy machine, but shorter than the minute after which a finisher tries again anyway."""


@dataclass(frozen=True)
class Case:
    """An operation, and the moments at which the network fails (see ``Network.at``)."""

    path: str
    parameters: Mapping[str, object]
    moments: tuple[str, ...]
    is_running: bool = True
    is_replicated: bool = False
    stops: bool = False
    """Whether the operation has stopped the guest by then."""


MIGRATE = {"target": "n2", "online": 1, "with-local-disks": 1}
CASES = {
    "live migration": Case(f"{VM}/migrate", MIGRATE, ("migrate", "block-job-cancel", "write 2")),
    "migration to a replica": Case(f"{VM}/migrate", MIGRATE, ("migrate",), is_replicated=True),
    "offline migration": Case(f"{VM}/migrate", {"target": "n2"}, ("write 2",), is_running=False),
    "snapshot": Case(f"{VM}/snapshot", {"snapname": "new"}, ("guest-fsfreeze-thaw",)),
    "snapshot with memory": Case(
        f"{VM}/snapshot", {"snapname": "new", "vmstate": 1}, ("migrate", "migrate-continue")
    ),
    "rollback": Case(f"{VM}/snapshot/old/rollback", {}, ("write 2",), stops=True),
    "backup": Case("/nodes/n1/vzdump", {"vmid": 100, "storage": "local"}, ("guest-fsfreeze-thaw", "write 2")),
    "backup with a stop": Case(
        "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "mode": "stop"}, ("cont",)
    ),
    "replication": Case(
        "/kvorum/nodes/n1/replication/100-0/run", {}, ("block-export-add",), is_replicated=True
    ),
    "disk move": Case(
        f"{VM}/move_disk", {"disk": "scsi0", "storage": "shared", "delete": 1}, ("blockdev-mirror", "write")
    ),
    "clone": Case(f"{VM}/clone", {"newid": 101, "full": 1}, ("stop",)),
    "hibernation": Case(f"{VM}/status/suspend", {"todisk": 1}, ("migrate", "write 2")),
}
ROWS = [
    pytest.param(case, moment, is_paused, id=f"{name}, at {moment}{', paused' * is_paused}")
    for name, case in CASES.items()
    for moment in case.moments
    for is_paused in (False, True)
    if not is_paused or (case.is_running and not case.stops)
]


def volumes(cluster: ThreeNodes) -> set[str]:
    """Returns the disk images of all nodes, and unfinished backups."""
    files = [*cluster.root.glob("shared/images/*/*"), *cluster.root.glob("n?/state/vz/dump/*.part")]
    return {f"{name}: {image}" for name in NAMES for image in cluster[name].images()} | {*map(str, files)}


async def leftovers(network: Network, case: Case, before: set[str]) -> list[str]:
    """Returns all that an interrupted operation has left."""
    cluster, found = network.cluster, list[str]()
    found += [f"lock: {lock}"] if (lock := cluster.config(100).lock) else []
    found += [f"guest {vmid}" for vmid in cluster.store.guests() if vmid != "100"]
    if len(present := volumes(cluster)) > len(before):  # a replica may have another name until its next run
        found += [f"volume {name}" for name in present - before]
    found += ["frozen file systems"] * network.has_frozen_files
    for name, node in cluster.nodes.items():
        manager = node.service(GuestManager)
        found += [f"{name}: {each.text}" for each in await node.service(Recovery).pending()]
        found += [f"{name}: {busy.purpose}"] if (busy := manager.gate.busy(100)) else []
        found += [f"{name}: a QEMU" for _ in manager.all_qemus() if name != "n1" or not case.is_running]
    if (guest := cluster["n1"].service(GuestManager).vm(100)) is None:
        return found + ["the VM is off"] * (case.is_running and not case.stops)
    found += [f"the VM is {status}"] if (status := await guest.refresh()) != "running" else []
    for query in ("query-jobs", "query-block-exports"):
        found += [f"{query}: {each['id']}" for each in await guest.monitor.execute(query)]
    nodes = await guest.monitor.execute("query-named-block-nodes", {"flat": True})
    return found + [
        f"node {each['node-name']}" for each in nodes if each["drv"] in ("nbd", "copy-before-write")
    ]


@pytest.mark.parametrize(("case", "moment", "is_paused"), ROWS)
async def test_an_outage_leaves_nothing_behind(
    network: Network, case: Case, moment: str, is_paused: bool
) -> None:
    cluster = network.cluster
    await cluster.create(100, scsi0="local:0.01,format=qcow2", agent=1)
    if "rollback" in case.path:
        await cluster.run("POST", f"{VM}/snapshot", {"snapname": "old"})
    if case.is_running:
        await cluster.run("POST", f"{VM}/status/start")
    if case.is_replicated:
        await cluster.replicate(100, "n2")
    before = volumes(cluster)

    def fail() -> None:
        network.cut(*NAMES)
        if is_paused:
            network.freeze()

    network.at(moment, fail)
    task = asyncio.create_task(cluster.wait(await cluster.call("POST", case.path, case.parameters)))
    await until(lambda: network.has_struck or task.done())
    assert network.has_struck, (network.moments, task.result().log)
    await asyncio.wait([task], timeout=3)  # some operations wait for the outage's end
    network.heal()
    if is_paused:  # the quorum returns first, and the gate refuses the finishers
        for _ in range(2):
            await cluster["n1"].service(Recovery).catch_up(Urgency.BACKGROUND)
            await elapse(MIN_PAUSE_S)
    network.thaw()

    deadline = time.monotonic() + PROMPT_S
    while (found := await leftovers(network, case, before)) or not task.done():
        assert time.monotonic() < deadline, (found, task.done() and task.result().log)
        await asyncio.sleep(0.1)
    if not task.result().succeeded:
        await cluster.run("POST", case.path, case.parameters)


@pytest.mark.parametrize("start", [False, True], ids=["off", "start"])
@pytest.mark.parametrize("restarts", [False, True], ids=["outage", "and restart"])
async def test_an_interrupted_rollback_starts_the_guest_if_that_was_asked_for(
    network: Network, start: bool, restarts: bool
) -> None:
    cluster = network.cluster
    await cluster.create(100, scsi0="local:0.01,format=qcow2", start=1)
    await cluster.run("POST", f"{VM}/snapshot", {"snapname": "old"})
    network.at("write 2", lambda: network.cut(*NAMES))
    await cluster.wait(await cluster.call("POST", f"{VM}/snapshot/old/rollback", {"start": start}))
    if restarts:
        await cluster["n1"].restart_daemon()
    network.heal()
    deadline = time.monotonic() + PROMPT_S
    while (pending := await cluster["n1"].service(Recovery).pending()) or cluster.config(100).lock:
        assert time.monotonic() < deadline, pending
        await asyncio.sleep(0.1)
    assert cluster.runs_on(100) == "n1" * start


async def test_a_rollback_that_has_not_begun_starts_no_guest(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = network.cluster
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await cluster.run("POST", f"{VM}/snapshot", {"snapname": "old"})
    monkeypatch.setattr(Snapshots, "roll_back", AsyncMock(side_effect=GuestError("refused")))
    task = await cluster.wait(await cluster.call("POST", f"{VM}/snapshot/old/rollback", {"start": 1}))
    assert not (task.succeeded or await cluster["n1"].service(Recovery).pending() or cluster.runs_on(100))
