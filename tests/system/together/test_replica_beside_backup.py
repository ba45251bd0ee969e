"""Tests that a backup and a replication run don't cancel each other."""

from __future__ import annotations

import asyncio
import subprocess
import threading
from typing import Any

import pytest
from replica_bytes import content, pattern, start, write
from three_nodes import ThreeNodes, until

from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.rate import RateLimiter
from kvorum.replication.jobs.runner import Runner

BACKUP = {"vmid": 100, "storage": "local"}


async def backed_up(cluster: ThreeNodes) -> bytes:
    """Returns the disk in the only backup."""
    (backup,) = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"]})
    volume, raw = cluster.config(101).disks["scsi0"].volume, cluster.root / "restored.raw"
    subprocess.run(["qemu-img", "convert", "-O", "raw", cluster.image("n1", volume), raw], check=True)
    return raw.read_bytes()


async def test_the_replica_stays_fresh_during_a_backup(three_nodes: ThreeNodes) -> None:
    cluster, pack, has_point, may_read = three_nodes, GuestBackups._pack, asyncio.Event(), asyncio.Event()

    async def slow(*arguments: Any) -> Any:
        has_point.set()
        await may_read.wait()
        return await pack(*arguments)

    cluster.patch.setattr(GuestBackups, "_pack", slow)
    await start(cluster)
    await write(cluster, 1, 0)
    backup = await cluster.call("POST", "/nodes/n1/vzdump", BACKUP)
    await until(has_point.is_set)
    await write(cluster, 2, 0)
    await cluster.replicate(100, "n2")
    await write(cluster, 3, 1)
    assert "(changes)" in (await cluster.run_replication(100)).log
    assert await content(cluster) == pattern(2, 3)
    may_read.set()
    assert (await cluster.wait(backup)).succeeded
    assert await backed_up(cluster) == pattern(1)


@pytest.mark.parametrize("mode", ["snapshot", "stop"])
async def test_a_backup_does_not_make_a_long_run_fail(three_nodes: ThreeNodes, mode: str) -> None:
    cluster, is_sending, may_send = three_nodes, threading.Event(), threading.Event()
    manager = cluster["n1"].service(GuestManager)

    def wait(limiter: RateLimiter, size: int) -> None:
        if threading.current_thread().name.startswith("replication"):
            is_sending.set()
            may_send.wait()

    async def shut_down(operation: Any, *_: object) -> None:
        await manager.require_running(100).monitor.execute("quit")  # the guest has no system that would
        await until(lambda: manager.running(100) is None)

    await start(cluster)
    await cluster.replicate(100, "n2")
    await write(cluster, 1, 0, 4)
    cluster.patch.setattr(RateLimiter, "wait", wait)
    cluster.patch.setattr(manager, "shutdown", shut_down)
    try:
        run = await cluster.call("POST", "/kvorum/nodes/n1/replication/100-0/run")
        await until(is_sending.is_set)
        await write(cluster, 2, 3)
        await cluster.run("POST", "/nodes/n1/vzdump", {**BACKUP, "mode": mode})
    finally:
        may_send.set()
    task = await cluster.wait(run)
    assert task.succeeded, task.log
    assert cluster["n1"].service(Runner).status("100-0")["fail_count"] == 0
    assert await content(cluster) == pattern(1, 1, 1, 2 if mode == "stop" else 1)
    assert await backed_up(cluster) == pattern(1, 1, 1, 2)
