"""Measures the processor time that our daemons need to replicate many guests often. Needs QEMU, and no lab.

One process is both source and target, and calls itself through the API as nodes do. Each guest writes 1 MiB
before each run. ``percent`` is the share of one processor for 20 guests every 5 s, for both sides together.
``servers_percent`` is the same for the processes that send and receive the data.
"""

from __future__ import annotations

import asyncio
import resource
import sys
import tempfile
import time
from pathlib import Path

import psutil
from figures import median, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

from guests_world import Lines

from kvorum.core.paths import Paths
from kvorum.guests import GuestManager
from kvorum.guests.point_in_time import PointsInTime
from kvorum.interface import Peers
from kvorum.replication.jobs import jobs
from kvorum.replication.source import Sender
from kvorum.server import pvedaemon
from kvorum.storage import Storages
from kvorum.store.memory import MemoryStore

GUESTS, ROUNDS, MIB = 4, 8, 1 << 20
RUNS_S = 20 / 5
"""The rate, in runs per second, to which the figures are scaled."""


def servers_s() -> float:
    """Return the processor time of all processes that send or receive data, also of those that have ended."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    times = [each.cpu_times() for each in psutil.Process().children() if "storage-daemon" in each.name()]
    return ended.ru_utime + ended.ru_stime + sum(each.user + each.system for each in times)


async def measure(root: Path) -> None:
    """Replicate some guests several times, and print the processor time."""
    store, paths = MemoryStore("n1"), Paths.under(root / "node")
    await store.write("storage.cfg", f"dir: local\n\tpath {root}/vz\n\tcontent images\n")
    ids = range(100, 100 + GUESTS)
    listed = "".join(f"local: {id}-0\n\ttarget n1\n\tdisable 1\n\n" for id in ids)
    await store.write("replication.cfg", listed)
    async with pvedaemon.running(store, paths) as services:
        manager, storages = services.get(GuestManager), services.get(Storages)
        sender = Sender(manager, storages, services.get(PointsInTime), services.get(Peers), paths.run)
        for id in ids:
            volume = await storages.get("local").allocate(id, 64 * MIB, "qcow2")
            text = f"memory: 32\nvga: none\nscsihw: virtio-scsi-pci\nscsi0: {volume},size=64M\n"
            await store.write(f"nodes/n1/qemu-server/{id}.conf", text)
            await manager.start(id)
        ours, servers, took = [], [], []
        try:
            for number in range(ROUNDS):
                for id in ids:
                    command = {"command-line": f'qemu-io -d scsi0 "write -P {number + 1} 0 1M"'}
                    await manager.need_running(id).monitor.execute("human-monitor-command", command)
                    theirs, begun, before = servers_s(), time.monotonic(), time.process_time()
                    await sender.run(jobs(store)[f"{id}-0"], Lines())
                    took.append(time.monotonic() - begun)
                    await asyncio.sleep(0.2)  # the target cleans up
                    ours.append(time.process_time() - before)
                    servers.append(servers_s() - theirs)
        finally:
            await sender.close()
            for id in ids:
                await manager.stop(id)
    later = slice(GUESTS, None)  # the first run of each guest is a whole copy
    theirs_s = sum(servers[later]) / len(servers[later])  # too short to be measured for one run
    show(
        "replication_load", percent=median([each * RUNS_S * 100 for each in ours[later]]),
        servers_percent=round(theirs_s * RUNS_S * 100, 1), run_s=median(took[later]),
    )  # fmt: skip


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        asyncio.run(measure(Path(folder)))
