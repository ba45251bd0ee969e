"""Tests that many replicated guests fail over at once, and leave a node without losing their replicas."""

from __future__ import annotations

import asyncio
import os

import pytest
from three_nodes import ThreeNodes, until

from kvorum.guests import GuestManager
from kvorum.replication.freshness_reader import FreshnessReader
from kvorum.replication.jobs import jobs

GUESTS = range(100, 120 if os.environ.get("KVORUM_SOAK") else 106)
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
