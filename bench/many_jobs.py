"""Measures the daemons' processor time for a small replication run, with 20 and with 200 jobs on one node.

Three nodes run in one process, which has the environment of pvedaemon's unit. Each job has a paused VM.
``idle_percent`` is the daemons' share of a core without runs. ``run_ms`` is what a run of 64 KiB adds to
that. The runs come about once a second, so no two share an announcement. The bench needs 8 GiB of memory.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path

import pytest
from copy_cost import enter_units_environment  # this puts the tests' helpers on the path
from figures import ratio, show

# isort: split
import node_qemu
import three_nodes
from three_nodes import ThreeNodes, running_cluster

from kvorum.guests.lifecycle import publisher
from kvorum.guests.lifecycle.manager import GuestManager

FIRST, WRITERS, ROUNDS, IDLE_S = 100, 5, 4, 10


async def add_guests(cluster: ThreeNodes, vmids: range) -> None:
    """Create and start VMs, and give each a replica."""
    places = asyncio.Semaphore(3)

    async def add(vmid: int) -> None:
        async with places:
            await cluster.create(vmid, scsi0="local:0.004")
            await cluster["n1"].service(GuestManager).start(vmid, paused=True)
            await cluster.replicate(vmid, "n2")

    await asyncio.gather(*map(add, vmids))


async def run_jobs(cluster: ThreeNodes, rounds: int) -> None:
    """Let a few guests write, and run their jobs."""
    for number in range(rounds):
        for vmid in range(FIRST, FIRST + WRITERS):
            await cluster.write(vmid, number + 1)
            await cluster.run_replication(vmid)


async def times_s(work: Awaitable[None]) -> tuple[float, float]:
    """Returns the processor time and the duration of some work."""
    used, began = time.process_time(), time.monotonic()
    await work
    return time.process_time() - used, time.monotonic() - began


async def measure(cluster: ThreeNodes) -> dict[str, float]:
    """Returns the figures for the present number of jobs."""
    await run_jobs(cluster, 2)  # this starts the storage daemons, and lets the new guests settle
    used_s, duration_s = await times_s(run_jobs(cluster, ROUNDS))
    await asyncio.sleep(2)
    idle = (await times_s(asyncio.sleep(IDLE_S)))[0] / IDLE_S
    run_s = (used_s - idle * duration_s) / (ROUNDS * WRITERS)
    return {"run_ms": round(1000 * run_s, 1), "idle_percent": round(100 * idle, 1)}


async def main(few: int, many: int) -> None:
    """Print all figures."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, pytest.MonkeyPatch.context() as patch:
        node_qemu.use(patch, Path(folder))
        patch.setattr(three_nodes, "DEADLINE_S", 900.0)
        patch.setattr(publisher, "BOOT_S", 0)  # a guest's status is published more often while it boots
        async with running_cluster(Path(folder)) as cluster:
            await add_guests(cluster, range(FIRST, FIRST + few))
            first = await measure(cluster)
            await add_guests(cluster, range(FIRST + few, FIRST + many))
            second = await measure(cluster)
            show("many_jobs", jobs={few: first, many: second}, ratio=ratio(second["run_ms"], first["run_ms"]))


if __name__ == "__main__":
    enter_units_environment()
    logging.disable()  # each VM warns that it lacks KVM, and is killed at the end
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, nargs=2, default=(20, 200))
    asyncio.run(main(*parser.parse_args().jobs))
