"""Tests that the guest's own memory figure reaches everything that shows it."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
from three_nodes import ThreeNodes, until

from kvorum.devtools.lab.image import build
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.status.statistics import GuestRecord, read_records
from kvorum.guests.qemu import heartbeat, memory_statistics
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.memory_statistics import STALE_AFTER_S, Report
from kvorum.monitoring.metrics import export
from kvorum.node.history.samples import guest_sample

MIB, UNKNOWN = 1 << 20, 2**64 - 1


@pytest.fixture(autouse=True)
def quick_heartbeat(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(heartbeat, "ASK_EVERY_S", 0.05)


def answer(total: int, free: int, at: float = 1) -> dict[str, Any]:
    stats = {"stat-total-memory": total, "stat-free-memory": free, "stat-swap-in": UNKNOWN}
    return {"stats": stats, "last-update": int(at)}


def guest(cluster: ThreeNodes, vmid: int = 100) -> RunningGuest:
    return cluster[cluster.node_of(vmid)].service(GuestManager).require_running(vmid)


def published(cluster: ThreeNodes, vmid: int = 100) -> GuestRecord:
    records = read_records(cluster["n3"].store).get(cluster.node_of(vmid), [])
    return next((each for each in records if each.vmid == vmid), GuestRecord(vmid=vmid, name="", status=""))


@pytest.mark.parametrize(("total", "free"), [(UNKNOWN, UNKNOWN), (-1, -1), (5, UNKNOWN), (5, 6), (0, 0)])
def test_implausible_figures_are_no_report(total: int, free: int) -> None:
    assert Report.parse(answer(total, free)) is None


def test_the_nodes_figure_is_shown_unless_the_guest_reports_its_own() -> None:
    record = GuestRecord(vmid=100, name="a", status="running", mem=9, guestmem=5)
    assert msgspec.to_builtins(record)["mem"] == 9
    silent = msgspec.convert({"vmid": 100, "name": "a", "status": "running", "mem": 9}, GuestRecord)
    assert (silent.shown_mem, record.shown_mem) == (9, 5)


@pytest.mark.parametrize(("guests", "readings", "poll_s"), [(1, 10, 10), (100, 10, 10), (500, 2, 50)])
async def test_a_node_with_many_guests_asks_each_less_often(guests: int, readings: int, poll_s: int) -> None:
    statistics, monitor = memory_statistics.MemoryStatistics(), AsyncMock()
    monitor.execute.return_value = answer(2, 1, at=1000)
    statistics.share_with(guests)
    asked = [await statistics.read_if_due(monitor, 1) for _ in range(10)]
    assert asked[0] and sum(asked) == readings
    assert monitor.execute.call_args_list[0].args[1]["value"] == poll_s
    assert statistics.current(1000 + poll_s + 15 * 10 / readings) is not None
    assert statistics.current(1000 + 7 * poll_s) is None


async def test_a_fresh_report_is_shown_everywhere_while_another_qemu_hangs(three_nodes: ThreeNodes) -> None:
    cluster, reported, parse = three_nodes, answer(30 * MIB, 29 * MIB, time.time()), Report.parse
    for vmid, balloon in ((100, {}), (101, {}), (102, {"balloon": 0})):
        await cluster.create(vmid, start=True, **balloon)
    os.kill(hanging := guest(cluster, 101).process.pid, signal.SIGSTOP)
    try:
        cluster.patch.setattr(Report, "parse", lambda answer: parse(reported))
        await until(lambda: published(cluster).guestmem == MIB and published(cluster).mem > MIB)
        status = await cluster.call("GET", f"{cluster.vm(100)}/status/current")
        assert await cluster.call("GET", f"{cluster.vm(101)}/status/current")
    finally:
        os.kill(hanging, signal.SIGCONT)
    listed = (await cluster.call("GET", "/nodes/n1/qemu"))[0]
    resource = (await cluster.call("GET", "/cluster/resources", {"type": "vm"}))[0]
    assert all(row["mem"] == MIB < row["memhost"] for row in (status, listed, resource))
    assert (status["freemem"], listed["freemem"]) == (29 * MIB, 29 * MIB)
    assert status["ballooninfo"] == {
        "actual": 32 * MIB, "max_mem": 32 * MIB, "total_mem": 30 * MIB, "free_mem": 29 * MIB,
        "last_update": reported["last-update"],
    }  # fmt: skip
    assert guest_sample(published(cluster))["mem"] == MIB
    assert {each["metric"]: each["value"] for each in export.of_guest(published(cluster), 0)}[
        "mem_used"
    ] == MIB
    reported["last-update"] -= STALE_AFTER_S + 1
    await until(lambda: not published(cluster).guestmem)
    for vmid in (100, 102):
        status = await cluster.call("GET", f"{cluster.vm(vmid)}/status/current")
        assert status["mem"] == status["memhost"] and "freemem" not in status
        assert ("ballooninfo" in status) == (vmid == 100)
    assert guest(cluster, 102).responsive.is_set()


async def test_qemu_polls_after_a_migration_and_after_an_upgrade(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    interval = {"path": "/machine/peripheral/balloon0", "property": "guest-stats-polling-interval"}
    await cluster.create(100, start=True)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": True})
    assert await guest(cluster).monitor.execute("qom-get", interval) == memory_statistics.POLL_EVERY_S
    await guest(cluster).monitor.execute("qom-set", {**interval, "value": 0})
    await cluster["n2"].restart_daemon()
    assert await guest(cluster).monitor.execute("qom-get", interval) == memory_statistics.POLL_EVERY_S


@pytest.mark.timeout(900)
async def test_a_linux_guest_reports_its_memory(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    cluster.patch.setattr(memory_statistics, "POLL_EVERY_S", 1)
    disk = f"shared:0,import-from={await asyncio.to_thread(build)}"
    await cluster.create(100, memory=256, cpu="qemu64", serial0="socket", virtio0=disk, start=True)

    async def next_report() -> None:
        after = time.time() + 1
        async with asyncio.timeout(400):
            while (report := guest(cluster).memory.current(time.time())) is None or report.at <= after:
                await asyncio.sleep(0.2)
        status = await cluster.call("GET", f"{cluster.vm(100)}/status/current")
        print(status)
        assert status["mem"] + status["freemem"] == status["ballooninfo"]["total_mem"] > 200 * MIB
        assert 0 < status["mem"] < 200 * MIB

    await next_report()
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": True})
    await next_report()
    await cluster["n2"].restart_daemon()
    await next_report()
