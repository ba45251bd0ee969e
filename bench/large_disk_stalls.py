"""Measures how long a synchronous VM waits, with a large qcow2 disk and with a small one.

Three nodes run in one process. The images have preallocated metadata, which stands for a filled disk.

- ``point_stall_ms`` is the slowest write of 4 KiB with its flush, while a restore point is made and the
  previous one is deleted. That takes ``point_s``. ``idle_stall_ms`` is the slowest write before that,
  and includes the first one after the join.
- ``migration_pause_ms`` is the downtime of a live migration to the replica.
- ``failover_s`` lasts from ``pvesr recover`` until the VM runs. HA's wait for fencing comes on top.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import re
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Awaitable
from pathlib import Path

import pytest
from figures import show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

import node_qemu
import three_nodes
from guest_copies import OFF, copies, recover
from guests_world import qemu_facts
from large_disks import at_rest
from sync_world import World
from three_nodes import until

BLOCK, IDLE_S = 4096, 3.0
OFFSETS = range(0, 64 << 20, BLOCK)


def slowest_write_ms(path: Path, done: threading.Event, pause_s: float, offsets: range) -> float:
    """Write to random blocks of the guest's device, through its spare monitor, until ``done`` is set."""
    slowest_s = 0.0
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as lines:

        def execute(command: str, arguments: dict[str, str]) -> None:
            connection.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
            answer = next(each for each in map(json.loads, lines) if each.keys() & {"return", "error"})
            assert not answer["return"], answer

        connection.connect(str(path))
        execute("qmp_capabilities", {})
        while not done.wait(pause_s):
            started = time.perf_counter()
            for request in (f"write -q {random.choice(offsets)} {BLOCK}", "flush"):
                execute("human-monitor-command", {"command-line": f'qemu-io -d scsi0 "{request}"'})
            slowest_s = max(slowest_s, time.perf_counter() - started)
    return round(slowest_s * 1000, 1)


async def stall_ms(monitor: Path, work: Awaitable[object], pause_s: float, offsets: range = OFFSETS) -> float:
    """Returns the slowest write of the guest during some work, and in the second after it."""
    done = threading.Event()
    writing = asyncio.create_task(asyncio.to_thread(slowest_write_ms, monitor, done, pause_s, offsets))
    try:
        await work
        await asyncio.sleep(1.0)
    finally:
        done.set()
    return await writing


async def measure(world: World, gib: float, pause_s: float) -> None:
    """Print the figures for one size of disk."""
    cluster, figures = world.cluster, dict[str, float]()

    async def restore_point() -> None:
        started = time.monotonic()
        await cluster.run_replication(100)
        await at_rest(cluster)
        figures["point_s"] = round(time.monotonic() - started, 1)

    await cluster.call("PUT", "/storage/local", {"preallocation": "metadata"})
    disk = f"local:{gib},format=qcow2"
    await cluster.create(100, scsi0=disk)
    await world.add_job()
    await world.cluster.run_replication(100)
    await world.operate("POST", "status/start")
    await until(lambda: world.state.session)
    session, monitor = world.session, cluster["n1"].paths.guests_run / "100.mon"
    figures["idle_stall_ms"] = await stall_ms(monitor, asyncio.sleep(IDLE_S), pause_s)
    figures["point_stall_ms"] = await stall_ms(monitor, restore_point(), pause_s)
    assert world.session == session, "the guest has left sync"

    async with world.staying_in_sync():
        log = await world.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
    figures["migration_pause_ms"] = int(re.findall(r"downtime (\d+) ms", log)[-1])

    await cluster["n2"].kill()
    await at_rest(cluster)
    [replica] = await copies(cluster, ("replica", "n1"), kind="replica")
    started = time.monotonic()
    await recover(cluster, replica, **OFF)
    if not cluster.runs_on(100):
        await world.operate("POST", "status/start")
    show("large_disk_stalls", gib=gib, **figures, failover_s=round(time.monotonic() - started, 2))


async def main() -> None:
    """Measure each size in a cluster of its own."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gib", type=float, nargs="+", default=[1, 500], help="the sizes of the disks")
    parser.add_argument("--pause-ms", type=float, default=5, help="the pause between two writes")
    options = parser.parse_args()
    for gib in options.gib:
        with tempfile.TemporaryDirectory() as root, pytest.MonkeyPatch.context() as patch:
            patch.setattr(three_nodes, "DEADLINE_S", 600.0)
            node_qemu.use(patch, Path(root))
            async with three_nodes.running_cluster(Path(root), await qemu_facts()) as cluster:
                await measure(World(cluster), gib, options.pause_ms / 1000)


if __name__ == "__main__":
    asyncio.run(main())
