"""Measures the processor time that a replication run needs for a GiB. The baseline is a live migration.

Three nodes run in one process, which has the environment of pvedaemon's unit. The disks are in memory, and
the guest is paused. ``all_s`` includes every QEMU and storage daemon, and ``daemon_s`` does not.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import os
import re
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable
from pathlib import Path

import psutil
import pytest
from figures import median, ratio, show

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tests/shared"))

import node_qemu  # noqa: E402
from three_nodes import ThreeNodes, running_cluster  # noqa: E402

from kvorum.guests.lifecycle.manager import GuestManager  # noqa: E402


def enter_units_environment() -> None:
    """Start this program anew with pvedaemon's settings for malloc, unless it has them."""
    unit = (ROOT / "packaging/units/pvedaemon.service").read_text()
    wanted = dict(re.findall(r"(MALLOC_\w+)=(\d+)", unit))
    if not wanted.items() <= os.environ.items():
        os.execve(sys.executable, [sys.executable, *sys.argv], os.environ | wanted)


def used_s() -> float:
    """Returns the processor time of this process and its descendants, including those that have ended."""
    own, total = psutil.Process(), 0.0
    for process in (own, *own.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total


async def fill(cluster: ThreeNodes, vmid: int, byte: int) -> None:
    """Overwrite the whole disk, as the guest would."""
    monitor = cluster[cluster.node_of(vmid)].service(GuestManager).require_running(vmid).monitor
    for mib in range(0, 1024, 16):
        line = f'qemu-io -d scsi0 "write -q -P {byte} {mib}M 16M"'
        await monitor.execute("human-monitor-command", {"command-line": line})


async def compare(cluster: ThreeNodes, rounds: int) -> None:
    """Replicate VM 100 and migrate VM 101 in turns, and print the medians."""
    samples = defaultdict[str, list[float]](list)

    async def measure(name: str, work: Awaitable[object]) -> None:
        everything, daemon, began = used_s(), time.process_time(), time.monotonic()
        await work
        samples[f"{name}_wall_s"].append(time.monotonic() - began)
        await asyncio.sleep(1)  # the target deletes the previous restore point afterwards
        samples[f"{name}_all_s"].append(used_s() - everything)
        samples[f"{name}_daemon_s"].append(time.process_time() - daemon)

    for vmid in (100, 101):
        disk = "local:1,format=qcow2,iothread=1,discard=on"
        await cluster.create(vmid, scsi0=disk, scsihw="virtio-scsi-single")
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/suspend")
    await cluster.replicate(100, "n2")
    await fill(cluster, 101, 1)
    for number in range(rounds):
        await fill(cluster, 100, number + 1)
        await measure("run", cluster.run_replication(100))
        move = {"target": ("n2", "n1")[number % 2], "online": 1, "with-local-disks": 1}
        await measure("migration", cluster.run("POST", f"{cluster.vm(101)}/migrate", move))
    figures = {name: median(values) for name, values in samples.items()}
    show("copy_cost", **figures, ratio=ratio(figures["run_all_s"], figures["migration_all_s"]))


async def main(rounds: int) -> None:
    """Print all figures."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, pytest.MonkeyPatch.context() as patch:
        node_qemu.use(patch, Path(folder))
        async with running_cluster(Path(folder)) as cluster:
            await compare(cluster, rounds)


if __name__ == "__main__":
    enter_units_environment()
    logging.disable()  # each VM warns that it lacks KVM, and is killed at the end
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    asyncio.run(main(parser.parse_args().rounds))
