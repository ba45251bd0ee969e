"""Moves a busy VM to its replica and back: ``python bench/migration_replica.py [ROUNDS]``.

The VM has 4 GiB of memory and a disk with 64 MiB of data, of which it rewrites 8 MiB at 3 MiB/s. Its twin on
a shared storage does the same. They take turns, and only one of them runs at a time.

This needs no lab: the daemons run in this process, and the store is in memory. So both pauses lack the
store's round trip, and the network is the loopback device.

- ``standstill_ms``: the time from QEMU's last STOP event at the source to the first RESUME at the target
- ``written_mib_s``: how fast the VM wrote just before its move
- ``sent_mib``: what the replication run and the migration sent before the mirror job took over
- ``full_copies``: how many migrations did not use the replica
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from pathlib import Path

from boot_sectors import writing_sector
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))
from three_nodes import ThreeNodes, running_cluster, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.jobs.runner import Runner

EVENTS = Path(__file__).with_name("events.py")
MIB, SECTOR = 1 << 20, 512
MEMORY_MIB, DISK_MIB, REWRITTEN_MIB, RATE_MIB_S, ROUNDS = 4096, 64, 8, 3, 5
WARM_UP_S = 2.0
BIOS_SEGMENT = 0xF800
"""The VM writes the code of its BIOS, because zeroes would not be sent."""
GUESTS = {"local": 100, "shared": 101}


async def create(cluster: ThreeNodes, vmid: int, storage: str) -> None:
    """Create a stopped VM whose boot sector rewrites a part of its disk for ever."""
    disk = f"{storage}:{DISK_MIB / 1024},format=qcow2,mbps_wr={RATE_MIB_S}"
    await cluster.create(vmid, memory=MEMORY_MIB, virtio0=disk, boot="order=virtio0")
    volume, sector = cluster.config(vmid).disks["virtio0"].volume, cluster.root / "sector"
    assert volume is not None
    sector.write_bytes(writing_sector(MIB // SECTOR, (1 + REWRITTEN_MIB) * MIB // SECTOR, BIOS_SEGMENT))
    commands = ("-c", f"write -q -P 7 0 {DISK_MIB}M", "-c", f"write -q -s {sector} 0 {SECTOR}")
    subprocess.run(["qemu-io", "-f", "qcow2", *commands, cluster.image("n1", volume)], check=True)


@contextlib.asynccontextmanager
async def events(cluster: ThreeNodes, node: str, vmid: int) -> AsyncIterator[dict[str, list[float]]]:
    """Yields the times of a VM's STOP and RESUME events on a node. The lists grow while the block runs."""
    times: dict[str, list[float]] = {"STOP": [], "RESUME": []}
    socket = cluster[node].paths.guests_run / f"{vmid}.mon"
    process = await asyncio.create_subprocess_exec(sys.executable, EVENTS, socket, stdout=subprocess.PIPE)

    async def read() -> None:
        assert process.stdout is not None
        async for line in process.stdout:
            report = json.loads(line)
            times[report["event"]].append(report["at"])

    reader = asyncio.create_task(read())
    try:
        yield times
    finally:
        process.kill()
        await asyncio.gather(reader, process.wait())


async def write_rate(cluster: ThreeNodes, vmid: int) -> float:
    """Returns how many MiB a running VM writes in a second."""
    monitor = cluster[cluster.node_of(vmid)].service(GuestManager).require_running(vmid).monitor

    async def written() -> int:
        return sum(device["stats"]["wr_bytes"] for device in await monitor.execute("query-blockstats"))

    await asyncio.sleep(WARM_UP_S)
    before, began = await written(), time.monotonic()
    await asyncio.sleep(WARM_UP_S)
    return (await written() - before) / MIB / (time.monotonic() - began)


async def move(cluster: ThreeNodes, vmid: int) -> dict[str, float]:
    """Start a VM, move it to the other node, and stop it. Returns the figures."""
    source = cluster.node_of(vmid)
    target = "n2" if source == "n1" else "n1"
    await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    if vmid == GUESTS["local"]:
        await cluster.run_replication(vmid)  # a VM that has just started has no dirty bitmap
    async with events(cluster, source, vmid) as left, events(cluster, target, vmid) as arrived:
        rate, began = await write_rate(cluster, vmid), time.monotonic()
        options = {"target": target, "online": 1, "with-local-disks": 1}
        log = (await cluster.run("POST", f"{cluster.vm(vmid)}/migrate", options)).log
        total_s = time.monotonic() - began
        await until(lambda: left["STOP"] and arrived["RESUME"])
    # A replication run pauses the VM too, before the move and after it.
    figures = {"standstill_ms": (arrived["RESUME"][0] - left["STOP"][-1]) * 1000, "total_s": total_s}
    await cluster.run("POST", f"{cluster.vm(vmid)}/status/stop")
    if vmid == GUESTS["local"]:
        await until(lambda: not cluster[target].service(Runner).is_due(f"{vmid}-0"))
        figures["sent_mib"] = sum(map(float, re.findall(r"virtio0: sen(?:ding|t) ([\d.]+)", log)))
        figures["full_copies"] = "only changes are sent" not in log
    return figures | {"written_mib_s": rate}


async def main(rounds: str = str(ROUNDS)) -> None:
    """Move both VMs back and forth ``rounds`` times, and print the medians."""
    os.environ["DBUS_SYSTEM_BUS_ADDRESS"] = "unix:path=/nonexistent"  # keeps the daemons from this systemd
    measured: dict[str, list[dict[str, float]]] = {storage: [] for storage in GUESTS}
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        async with running_cluster(Path(folder)) as cluster:
            for storage, vmid in GUESTS.items():
                await create(cluster, vmid, storage)
            await cluster.replicate(GUESTS["local"], "n2")
            for _ in range(2 * int(rounds)):
                for storage, vmid in GUESTS.items():
                    measured[storage].append(await move(cluster, vmid))
    ours, shared = (
        {name: median([each[name] for each in moves]) for name in moves[0]} for moves in measured.values()
    )
    ours["full_copies"] = sum(each["full_copies"] for each in measured["local"])
    pause = ratio(ours["standstill_ms"], shared["standstill_ms"])
    show("migration_replica", rounds=2 * int(rounds), to_replica=ours, shared=shared, standstill_ratio=pause)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
