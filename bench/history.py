"""Measures what a job's restore points cost on a qcow2 disk, with one point and with many.

Three nodes run in one process. The images have preallocated metadata, which stands for a filled disk. The
typical guest writes to 256 places before each run, and all the time during the other steps.

Each step has its duration ``s``, the processor time ``cpu_s`` of all nodes until they have cleaned up, and
the number of ``snapshots`` that they take, delete or roll back to. ``stall_ms`` is the slowest write of 4 KiB
with its flush. ``qemu_cpu_s`` is the processor time of the guest's QEMU, without the guest's own.
The busy guest's requests count too, so compare processor times only on an idle machine.

- ``run`` adds a restore point to the replica, and deletes the oldest.
- ``migration`` moves the running guest onto its restore points. ``pause_ms`` is its downtime.
- ``expiry`` is the next run, after which a point in the guest's own disk has expired.
- ``shortage`` is a sweep for expired points while the guest's storage is nearly full.
- ``failover`` lasts from ``pvesr recover`` until the VM runs. HA's wait for fencing comes on top.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import re
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import psutil
import pytest
from copy_cost import enter_units_environment, used_s  # this puts the tests' helpers on the path
from figures import show
from large_disk_stalls import stall_ms

# isort: split
import node_qemu
import three_nodes
from guest_copies import OFF, copies, recover
from large_disks import JOB, at_rest, points_in_disk
from three_nodes import ThreeNodes
from typical_guest import GIB, PACED, Layout, Load, TypicalGuest, qemu_img

from kvorum.guests.qemu.qmp import Monitor
from kvorum.replication.copies.spent_points import SpentPoints
from kvorum.storage.images import operations
from kvorum.storage.model import StorageStatus

CASES = ("500:1", "500:24", "64:2")
UNUSED = range(128 << 10, 1 << 20, 4096)
"""The offsets of blocks that the typical guest leaves alone."""
PAUSE_S = 0.02


class Trial:
    """Takes one guest through the steps, and collects their figures."""

    def __init__(self, cluster: ThreeNodes, gib: int, points: int) -> None:
        self._cluster, self._gib, self._points = cluster, gib, points
        self._guest = TypicalGuest(cluster, layout=Layout(gib * GIB), load=Load(count=0))
        self._snapshots = 0
        self.figures: dict[str, dict[str, float]] = {}
        by_program, execute = operations._snapshot, Monitor.execute

        async def counted(*arguments: Any) -> None:
            self._snapshots += 1
            await by_program(*arguments)

        async def executed(monitor: Monitor, *command: Any, **options: Any) -> Any:
            self._snapshots += str(command).count("internal-sync")
            return await execute(monitor, *command, **options)

        cluster.patch.setattr(operations, "_snapshot", counted)
        cluster.patch.setattr(Monitor, "execute", executed)

    async def carry_out(self) -> None:
        """Take all steps."""
        cluster, guest = self._cluster, self._guest
        await self._prepare()
        async with self._step("run"):
            await cluster.run_replication(100)

        await guest.work(PACED)
        async with self._step("migration") as figures:
            figures["pause_ms"] = await self._migrate("n2")
        await self._beside_the_guest("expiry", lambda: cluster.run_replication(100))
        await self._beside_the_guest("shortage", self._sweep_a_full_storage)
        await guest.works()

        await self._migrate("n1")  # the restore points are in the replica again
        await at_rest(cluster)
        await cluster["n1"].kill()
        replica = (await copies(cluster, ("replica", "n2"), kind="replica"))[0]
        async with self._step("failover") as figures:
            await recover(cluster, replica, **OFF)
            if not cluster.runs_on(100):
                await cluster.run("POST", f"{cluster.vm(100)}/status/start")
        figures["in_disk"] = points_in_disk(cluster)
        await guest.report()

    async def _prepare(self) -> None:
        """Start the guest, and give its replica all restore points."""
        cluster, guest = self._cluster, self._guest
        await cluster.call("PUT", "/storage/local", {"preallocation": "metadata"})
        await cluster.create(100, scsi0=f"local:{self._gib},format=qcow2", boot="order=scsi0", agent=1)
        (program := cluster.root / "program").write_bytes(guest.layout.program(guest.load))
        await qemu_img("convert", "-n", "-f", "raw", "-O", "qcow2", program, guest.image)
        await guest.start()
        rules = {"prune-points": f"keep-last={self._points}"} if self._points > 1 else {}
        job = {"id": JOB, "target": "n2", "schedule": "2099-1-1", **rules}
        await cluster.call("POST", "/cluster/replication", job)
        for _ in range(max(2, self._points)):  # the second run starts the storage daemon that stays
            await cluster.run_replication(100)
            await guest.work(Load(pause_ticks=0, count=guest.layout.places))
        await at_rest(cluster)

    @contextlib.asynccontextmanager
    async def _step(self, name: str) -> AsyncIterator[dict[str, float]]:
        figures = self.figures[name] = {}
        began, used, snapshots = time.monotonic(), used_s(), self._snapshots
        yield figures
        figures["s"] = round(time.monotonic() - began, 2)
        await at_rest(self._cluster)
        figures.update(cpu_s=round(used_s() - used, 2), snapshots=self._snapshots - snapshots)

    async def _beside_the_guest(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        """Take a step, and note how long the guest on n2 waits."""
        monitor, used = self._cluster["n2"].paths.guests_run / "100.mon", await self._qemu_s()

        async def step() -> None:
            async with self._step(name):
                await work()

        slowest_ms = await stall_ms(monitor, step(), PAUSE_S, UNUSED)
        self.figures[name].update(
            stall_ms=slowest_ms,
            qemu_cpu_s=round(await self._qemu_s() - used, 2),
            in_disk=points_in_disk(self._cluster),
        )

    async def _qemu_s(self) -> float:
        qemu = self._guest.manager.require_qemu(100)
        (processor,) = await qemu.monitor.execute("query-cpus-fast")
        threads = psutil.Process(qemu.process.pid).threads()
        return sum(each.user_time + each.system_time for each in threads if each.id != processor["thread-id"])

    async def _migrate(self, target: str) -> int:
        """Returns the guest's pause in milliseconds."""
        options = {"target": target, "online": 1, "with-local-disks": 1}
        task = await self._cluster.run("POST", f"{self._cluster.vm(100)}/migrate", options)
        return int(re.findall(r"downtime (\d+) ms", task.log)[-1])

    async def _sweep_a_full_storage(self) -> None:
        node, real = self._cluster["n2"], StorageStatus.of

        def status(directory: Path | int) -> StorageStatus:
            if isinstance(directory, Path) and directory.is_relative_to(node.root):
                return StorageStatus(total=1000 * GIB, used=994 * GIB, avail=6 * GIB)
            return real(directory)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(StorageStatus, "of", status)
            await node.service(SpentPoints).sweep()


async def measure(gib: int, points: int) -> None:
    """Print the figures of one case, on a cluster of its own."""
    with tempfile.TemporaryDirectory() as root, pytest.MonkeyPatch.context() as patch:
        patch.setattr(three_nodes, "DEADLINE_S", 900.0)
        node_qemu.use(patch, Path(root))
        async with three_nodes.running_cluster(Path(root)) as cluster:
            trial = Trial(cluster, gib, points)
            try:
                await trial.carry_out()
            finally:
                show("history", gib=gib, points=points, **trial.figures)


if __name__ == "__main__":
    enter_units_environment()
    logging.disable()  # the VM warns that it lacks KVM, and its node is killed
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("cases", nargs="*", default=CASES, metavar="GIB:POINTS", help=" ".join(CASES))
    for case in parser.parse_args().cases:
        asyncio.run(measure(*map(int, case.split(":"))))
