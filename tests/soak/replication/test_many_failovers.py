"""Tests that many replicated guests fail over at once, and leave a node without losing their replicas."""

from __future__ import annotations

import asyncio

import pytest
from depth import SOAK
from three_nodes import ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.source import Sender

GUESTS = range(100, 120 if SOAK else 106)
DISK = "local:0.01,format=qcow2"


def replica_nodes(cluster: ThreeNodes, vmid: int) -> set[str]:
    store = next(node.store for node in cluster.nodes.values() if node.is_up)
    return {state.node for state in FreshnessReader(store).of(vmid) if state.usable}


async def test_many_guests_fail_over_in_their_start_order_without_a_failed_start(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, order = three_nodes, {vmid: 3 - vmid % 3 for vmid in GUESTS}

    async def prepare(vmid: int) -> None:
        await cluster.create(vmid, scsi0=DISK, freeze=1, startup=f"order={order[vmid]}")
        await cluster.replicate(vmid, "n2")
        await until(lambda: replica_nodes(cluster, vmid))
        await cluster.call("POST", "/cluster/ha/resources", {"sid": f"vm:{vmid}"})

    async def all_run_on(node: str) -> None:
        await until(lambda: len(cluster[node].service(GuestManager).all_running()) == len(GUESTS))
        rows = None
        while rows is None or any(row["state"] != "started" for row in rows if row["type"] == "service"):
            await asyncio.sleep(0.2)
            rows = await cluster.call("GET", "/cluster/ha/status/current")

    await asyncio.gather(*map(prepare, GUESTS))
    await all_run_on("n1")
    manager, events = cluster["n2"].service(GuestManager), list[int]()
    start = manager.starter.start

    async def recorded(config: object, *arguments: object, **options: object) -> object:
        events.append(order[config.vmid])  # type: ignore[attr-defined]
        guest = await start(config, *arguments, **options)  # type: ignore[arg-type]
        events.append(order[guest.vmid])
        return guest

    monkeypatch.setattr(manager.starter, "start", recorded)
    await cluster["n1"].kill()
    await all_run_on("n2")
    starts = await cluster.tasks("n2", "qmstart")
    assert [task.succeeded for task in starts] == [True] * len(GUESTS), [task.log for task in starts]
    assert events == sorted([*order.values()] * 2), "a start ends before one with a higher number begins"
    assert {(job.source, job.target) for job in jobs(cluster.store).values()} == {("n2", "n1")}


async def test_a_guest_that_migrates_to_its_replica_can_fail_back_before_its_job_has_run_again(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0=DISK, scsi1="local:0.01,format=raw")
    await cluster.replicate(100, "n2")
    await until(lambda: replica_nodes(cluster, 100))
    await cluster.manage(100)
    for key in ("scsi0", "scsi1"):
        await cluster.write(100, 7, key)

    async def never(*_: object, **__: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(cluster["n2"].service(Sender), "run", never)
    await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})
    await cluster["n2"].kill()
    await until(lambda: cluster.runs_on(100) == "n1")
    assert [cluster.read(100, key) for key in ("scsi0", "scsi1")] == [7, 7]
    assert len(cluster["n1"].images()) == 2


async def test_restore_points_from_before_a_failover_never_keep_a_guest_from_moving(
    three_nodes: ThreeNodes,
) -> None:
    """VM 100 migrates to its replica, and VM 101 to a third node."""
    cluster, guests = three_nodes, (100, 101)
    for vmid in guests:
        await cluster.create(vmid, scsi0=DISK)
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
        await cluster.replicate(vmid, "n2")
        await cluster.call("PUT", f"/cluster/replication/{vmid}-0", {"points": 9})
        for byte in (1, 2):
            await cluster.write(vmid, byte)
            await cluster.run_replication(vmid)
    await cluster["n1"].kill()
    for vmid in guests:
        await cluster.take_over("n2", f"{vmid}-0")
    points = {vmid: [*tree.snapshots(cluster.config(vmid))] for vmid in guests}
    newest_first = [cluster.config(100).text("parent")]
    while parent := tree.snapshot(cluster.config(100), newest_first[-1]).parent:
        newest_first.append(parent)
    await cluster["n1"].boot()
    for vmid in guests:
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    live = {"online": 1, "with-local-disks": 1}
    await cluster.run("POST", "/nodes/n2/qemu/100/migrate", {"target": "n1", **live})
    await cluster.run("POST", "/nodes/n2/qemu/101/migrate", {"target": "n3", **live})
    assert points[101] and [*tree.snapshots(cluster.config(101))] == points[101]
    assert not tree.snapshots(cluster.config(100)) and not cluster.config(100).text("parent")
    assert [cluster.read(vmid) for vmid in guests] == [2, 2]

    await until(lambda: jobs(cluster.store)["100-0"].target == "n2")
    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")
    listed = [f"replica-{row['copy']}" for row in await cluster.replicas()]
    assert listed[-len(points[100]) :] == newest_first
    earlier = {"point": newest_first[1].removeprefix("replica-")}
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", earlier)
    assert cluster.read(100) == 1
