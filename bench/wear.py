"""Counts the bytes and flushes that three nodes write together, and scales them to a day.

- ``idle``: one VM under HA.
- ``resting``: more VMs that write nothing, with a replication run every 30 seconds.
- ``writing_without_jobs``: instead, each VM makes ten scattered writes of 4 KiB and a flush in 30 seconds.
- ``writing``: the same VMs with such jobs.

All nodes share one ext4. The benchmark starts a lab of its own. ``--in-one-process`` needs no lab, but leaves
out the store's database and the journal. The history's save is in the count only with ``--periods 60``.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from counted_disks import counted_disk, counts, settle
from figures import show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

from three_nodes import NAMES, running_cluster
from typical_guest import GIB, Layout, Load
from typical_hardware import typical

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.demo import SHARED_MOUNT, DemoCluster
from kvorum.devtools.lab.plan import Plan

PERIOD_S, DAY_S = 30, 86400
RESTING = Load(count=0, plain_sectors=8)
WRITING = Load(depth=10, pause_ticks=round(PERIOD_S * 18.2), plain_sectors=8)


@dataclass(frozen=True)
class Site:
    """A cluster. ``post`` calls a method and waits for its task. Nodes see ``folder`` as ``mount``."""

    post: Callable[[str, Mapping[str, object]], Awaitable[object]]
    folder: Path
    mount: str

    async def start(self, vmid: int, load: Load, storage: str = "local") -> None:
        """Create and start a typical guest with a disk of 1 GiB."""
        layout, image = Layout(GIB), self.folder / "typical.raw"
        layout.write_image(image, load)
        with image.open("r+b") as file:
            for offset in layout.offsets:  # so that the guest only overwrites
                os.pwrite(file.fileno(), b"data", offset)
        disk = f"{storage}:0,import-from={self.mount}/typical.raw,format=qcow2"
        settings = {"memory": 32, "vga": "none", "agent": 1, "boot": "order=scsi0", "scsi0": disk}
        await self.post("/nodes/n1/qemu", {"vmid": vmid, **typical(settings)})
        await self.post(f"/nodes/n1/qemu/{vmid}/status/start", {})

    async def replicate(self, vmid: int) -> None:
        """Give a guest its job, and make the first copy."""
        job = {"id": f"{vmid}-0", "type": "local", "target": "n2", "schedule": f"*:*:0/{PERIOD_S}"}
        await self.post("/cluster/replication", job)
        await self.post(f"/kvorum/nodes/n1/replication/{vmid}-0/run", {})


@contextlib.asynccontextmanager
async def in_one_process(root: Path) -> AsyncIterator[Site]:
    """Yields three nodes in this process."""

    async def post(path: str, parameters: Mapping[str, object]) -> None:
        await (cluster.call if path.startswith("/cluster") else cluster.run)("POST", path, parameters)

    with contextlib.ExitStack() as mounts:
        for node in NAMES:  # a real node has /run in memory, so it must not count
            mounts.enter_context(counted_disk(root / node / "run"))
        async with running_cluster(root) as cluster:
            yield Site(post, root, str(root))


@contextlib.asynccontextmanager
async def on_the_lab(root: Path) -> AsyncIterator[Site]:
    """Yields three lab nodes with HA's daemons."""

    async def post(path: str, parameters: Mapping[str, object]) -> None:
        words = [word for name, value in parameters.items() for word in (f"--{name}", str(value))]
        await asyncio.to_thread(cluster.run, "n1", "pvesh", "create", path, *words)

    lab, plan = Lab(root / "lab"), Plan(3)
    await asyncio.to_thread(lambda: lab.up(plan, cached_roots(plan, find_deb("auto")), None))
    try:
        cluster = DemoCluster(lab)
        cluster.form_cluster()
        cluster.add_shared_storage()
        for node in cluster.nodes:
            cluster.run(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
        yield Site(post, lab.places.shared, str(SHARED_MOUNT))
    finally:
        lab.down()


async def measure(case: str, root: Path, periods: int) -> None:
    """Let a period pass, and then count. The count begins and ends shortly before the jobs are due."""
    await asyncio.sleep(PERIOD_S + (-2 - time.time()) % PERIOD_S)
    settle(root)
    before = counts(root)
    await asyncio.sleep(periods * PERIOD_S)
    flushes = (counts(root) - before)["flushes"]
    settle(root)
    written, scale = (counts(root) - before)["written"], DAY_S / (periods * PERIOD_S)
    show("wear", case=case, gb_a_day=round(written * scale / 1e9, 2), flushes_a_day=round(flushes * scale))


async def compare(load: Load, options: argparse.Namespace) -> None:
    """Print the figures without jobs and with them, on a new cluster."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, counted_disk(Path(folder)) as root:
        async with (in_one_process if options.in_one_process else on_the_lab)(root) as site:
            await site.start(100, RESTING, "shared")
            await site.post("/cluster/ha/resources", {"sid": "vm:100"})
            if load is RESTING:
                await measure("idle", root, options.periods)
            vmids = range(101, 101 + options.guests)
            for vmid in vmids:
                await site.start(vmid, load)
            if load is WRITING:
                await measure("writing_without_jobs", root, options.periods)
            for vmid in vmids:
                await site.replicate(vmid)
            await measure("writing" if load is WRITING else "resting", root, options.periods)


if __name__ == "__main__":
    loads = {"resting": RESTING, "writing": WRITING}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", choices=loads)
    parser.add_argument("--guests", type=int, default=10)
    parser.add_argument("--periods", type=int, default=2, help="how many periods of 30 s are counted")
    parser.add_argument("--in-one-process", action="store_true")
    arguments = parser.parse_args()
    for name in [arguments.only] if arguments.only else loads:
        asyncio.run(compare(loads[name], arguments))
