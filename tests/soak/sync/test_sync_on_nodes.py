"""Tests synchronous replication on real nodes: after each fault, no acknowledged write is missing."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from lab_cluster import Cluster
from lab_sync import DEADLINE_S, Pair, settings
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import Lab, LabError
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from lab_cluster import GuestFactory


@pytest.mark.timeout(540)
async def test_no_acknowledged_write_is_lost_when_the_target_and_then_the_source_dies(
    cluster: Cluster, guest: GuestFactory
) -> None:
    pair = Pair(cluster, guest("n1", *settings(cluster.lab)))
    async with pair.started():
        await asyncio.to_thread(cluster.lab.cut, "n2")
        await pair.alone("n1", "the target loses power")
        await pair.power("n2")
        await pair.in_sync("n1")
        for node, target in (("n1", "n2"), ("n2", "n1")):
            log = await pair.run(
                node, "qm", "migrate", str(pair.vmid), target, "--online", "--with-local-disks"
            )
            print(log)
            assert "nothing is sent" in log and "WARN" not in log
            session = await pair.session(target)
            await pair.in_sync(target)
            assert await pair.session(target) == session
        # Only a run begins to track the disks that have arrived. Until then, a failover keeps a last state.
        await pair.until("n1", f"pvesr run {pair.job}")
        await asyncio.to_thread(cluster.lab.cut, "n1")
        await pair.until("n2", f"pvesr recover {pair.vmid} {pair.job} --source-is-off 1 --start 0")
        await pair.run("n2", "qm", "start", str(pair.vmid))
        await pair.witness.sees_writes("n2")
        assert len(pair.witness.boots) == 2
        await pair.power("n1")
        await pair.in_sync("n2")
        assert "last-state" not in await pair.run("n1", "pvesr", "copies", str(pair.vmid))


@pytest.mark.timeout(2400)
@pytest.mark.parametrize(
    "plan", [Plan(3, local_mib=256), Plan(2, plain=1, local_mib=256)], ids=["three-nodes", "qdevice"]
)
async def test_ha_loses_no_acknowledged_write_in_any_fault(
    make_lab: Callable[[Plan], Lab], plan: Plan
) -> None:
    lab = make_lab(plan)
    stage, pair = DemoCluster(lab), Pair(Cluster(lab), 100)
    stage.form_cluster()
    pair.cluster.create("n1", 100, *settings(lab))
    if "p1" in lab.states():
        refusal = pair.cluster.fails("n1", "pvesr", "create-local-job", "100-0", "n2", "--mode", "sync")
        assert "third vote" in refusal
        add_quorum_device(lab, stage.nodes)
    for node in stage.nodes:
        stage.run(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    async with pair.started():
        await pair.run("n1", "ha-manager", "add", "vm:100")
        await kill_daemons(pair)
        await disturb_target(pair)
        await asyncio.to_thread(lab.cut, "n1")
        await pair.witness.sees_writes("n2")
        await pair.power("n1")
        await pair.in_sync("n2")
        others = ",".join(name for name in lab.states() if name != "n2")
        await asyncio.to_thread(lab.partition, f"n2|{others}")
        await pair.witness.sees_writes("n1")
        await asyncio.to_thread(lab.heal)
        await pair.power("n2")
        await pair.in_sync("n1")
        assert len(pair.witness.boots) == 3


async def kill_daemons(pair: Pair) -> None:
    """The session outlives both daemons. Without the source's, the guest waits for a dead replica."""
    session = await pair.session("n1")
    for node in ("n1", "n2"):
        await pair.run(node, "systemctl", "kill", "--kill-whom=main", "--signal=KILL", "pvedaemon")
        await pair.until(node, "pvesr status")
        await pair.in_sync("n1")
    assert await pair.session("n1") == session
    await pair.run("n1", "systemctl", "kill", "--kill-whom=main", "--signal=STOP", "pvedaemon")
    server = json.loads(await pair.run("n2", "cat", "/run/kvorum/replication/sessions/100-0/server.json"))
    await pair.run("n2", "kill", "-KILL", str(server["pid"]))
    await pair.run("n1", "systemctl", "kill", "--kill-whom=main", "--signal=KILL", "pvedaemon")
    await pair.rejoins("n1", session)
    pair.witness.longest_stall_s = 0.0


async def disturb_target(pair: Pair) -> None:
    lab = pair.lab
    with contextlib.suppress(LabError):  # the node may go down before the command has ended
        await asyncio.to_thread(lab.exec, "n2", ["systemctl", "poweroff"], check=False)
    await pair.alone("n1", "the target shuts down")
    async with asyncio.timeout(DEADLINE_S):
        while lab.states()["n2"] == "running":
            await asyncio.sleep(0.5)
    await pair.power("n2")
    await pair.in_sync("n1")

    await asyncio.to_thread(lab.freeze, "n2")
    await pair.alone("n1", "the target hangs")
    await asyncio.to_thread(lab.thaw, "n2")
    await pair.power("n2")
    await pair.in_sync("n1")

    await asyncio.to_thread(lab.cut, "n2")
    await pair.alone("n1", "the target loses power")
    await pair.power("n2")
    await pair.in_sync("n1")

    await pair.run("n1", "pvesr", "run", pair.job)  # after a snapshot, each write needs new space
    await pair.run("n2", "sh", "-c", "cat /dev/zero > /var/lib/vz/ballast; true")
    await pair.alone("n1", "the target is full")
    await pair.run("n2", "rm", "/var/lib/vz/ballast")
    await pair.in_sync("n1")
