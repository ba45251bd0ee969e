"""Tests that an orderly restart of pvedaemon lets its tasks undo what they have begun in a running QEMU."""

from __future__ import annotations

import asyncio

import pytest
from three_nodes import ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.migration.transfer import MemoryTransfer


async def monitor_says(cluster: ThreeNodes, command: str) -> object:
    return await cluster["n1"].service(GuestManager).require_running(100).monitor.execute(command)


async def test_a_guest_whose_memory_was_sent_runs_on_and_can_migrate_again(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent, send = asyncio.Event(), MemoryTransfer.send

    async def send_and_wait(self: MemoryTransfer, address: str, port: int) -> None:
        await send(self, address, port)
        if not sent.is_set():
            sent.set()
            await asyncio.Event().wait()

    monkeypatch.setattr(MemoryTransfer, "send", send_and_wait)
    await three_nodes.create(100, scsi0="shared:0.01")
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    migration = ("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": True})
    await three_nodes.call(*migration)
    await sent.wait()
    await three_nodes["n1"].restart_daemon()
    await until(lambda: not three_nodes.config(100).lock)
    assert (await monitor_says(three_nodes, "query-status"))["status"] == "running"
    assert (await three_nodes.run(*migration)).succeeded


async def test_a_disk_move_ends_its_mirror_before_its_new_volume_is_removed(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="shared:0.1")
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await three_nodes.write(100, 7)
    move = {"disk": "scsi0", "storage": "local"}
    await three_nodes.call("POST", "/nodes/n1/qemu/100/move_disk", move | {"bwlimit": 1})
    while not await monitor_says(three_nodes, "query-block-jobs"):
        await asyncio.sleep(0.01)
    await three_nodes["n1"].restart_daemon()
    assert await monitor_says(three_nodes, "query-block-jobs") == [] and not three_nodes["n1"].images()
    assert (await three_nodes.run("POST", "/nodes/n1/qemu/100/move_disk", move)).succeeded
    assert three_nodes.read(100) == 7
