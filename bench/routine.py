"""Measures a cluster's routine work, to compare releases: a replication run, a night's backup and a failover.

Copy this file into the ``bench`` folder of another release's checkout, and run the two alternately.
Three nodes run in one process, and the disks are in memory. Each paused VM has 24 earlier replicas, and its
job has so many backups on two nodes that each night prunes one. The failover begins when the lost node is
known to be off. ``cpu_s`` counts all processes. Each figure is a median.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable
from pathlib import Path

import pytest
from copy_cost import enter_units_environment, used_s  # this puts the tests' helpers on the path
from figures import median, show

# isort: split
import node_qemu
from three_nodes import ThreeNodes, running_cluster

from kvorum.api.tasks import TaskRunner
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.methods.vzdump import start_job
from kvorum.guests.lifecycle.manager import GuestManager

VMIDS, REPLICAS, BACKUPS, ROUNDS = range(100, 103), 24, 4, 5


class Routine:
    """Does the work, and collects its times."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self._cluster = cluster
        self.times: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    async def _time(self, name: str, work: Awaitable[object]) -> None:
        used, began = used_s(), time.monotonic()
        await work
        self.times[name]["wall_s"].append(time.monotonic() - began)
        self.times[name]["cpu_s"].append(used_s() - used)

    async def _write(self, number: int) -> None:
        for vmid in VMIDS:
            await self._cluster.write(vmid, number + 1)

    async def replicate(self) -> None:
        """Create the VMs and their replicas, and time the runs that let a replica expire."""
        cluster = self._cluster
        for vmid in VMIDS:
            await cluster.create(vmid, scsi0="local:1,format=qcow2")
            await cluster["n1"].service(GuestManager).start(vmid, paused=True)
            job = {"id": f"{vmid}-0", "target": "n2", "schedule": "2099-1-1", "points": REPLICAS}
            await cluster.call("POST", "/cluster/replication", job)
        for number in range(REPLICAS + ROUNDS):
            await self._write(number)
            for vmid in VMIDS:
                run = cluster.run_replication(vmid)
                await (run if number < REPLICAS else self._time("replication_run", run))

    async def back_up(self, *, incremental: bool) -> None:
        """Let Protect make the job, and time the nights that prune a backup of each VM."""
        request = {
            "vms": ",".join(map(str, VMIDS)), "ha": 0, "replica": 0, "test": 0,
            "incremental": int(incremental), "prune-backups": f"keep-last={BACKUPS}",
        }  # fmt: skip
        await self._cluster.run("POST", "/kvorum/cluster/protect", request)
        for number in range(BACKUPS + ROUNDS):
            await self._write(number)
            await asyncio.sleep(1)  # a backup's name has its second
            await (self._night() if number < BACKUPS else self._time("backup_night", self._night()))

    async def _night(self) -> None:
        node = self._cluster["n1"]
        await start_job(node.daemon.services, node.store, *backup_jobs(node.store).values())
        runners = [each.service(TaskRunner) for each in self._cluster.nodes.values()]
        while running := [(runner, str(task.upid)) for runner in runners for task in runner.running()]:
            await running[0][0].wait(running[0][1])
        assert (
            await self._cluster.call("GET", "/nodes/n1/tasks", {"errors": 1, "typefilter": "vzdump"})
        ) == []

    async def fail_over(self) -> None:
        """Cut the VMs' node, and time each VM's start from its replica."""
        await self._cluster["n1"].kill()
        for vmid in VMIDS:
            path, request = (
                f"/kvorum/nodes/n2/copies/{vmid}/recover",
                {"copy": f"{vmid}-0", "source-is-off": 1},
            )
            await self._time("failover", self._cluster.run("POST", path, request))
            assert self._cluster.runs_on(vmid) == "n2"
            await self._cluster.run("POST", f"/nodes/n2/qemu/{vmid}/status/stop")


async def main(*, incremental: bool) -> None:
    """Print all figures."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, pytest.MonkeyPatch.context() as patch:
        node_qemu.use(patch, Path(folder))
        async with running_cluster(Path(folder)) as cluster:
            routine = Routine(cluster)
            await routine.replicate()
            await routine.back_up(incremental=incremental)
            await routine.fail_over()
            figures = {
                name: {unit: median(values) for unit, values in times.items()}
                for name, times in routine.times.items()
            }
            show("routine", incremental=incremental, **figures)


if __name__ == "__main__":
    enter_units_environment()
    logging.disable()  # each VM warns that it lacks KVM, and is killed at the end
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--archives", action="store_true", help="make full archives, without restic")
    asyncio.run(main(incremental=not parser.parse_args().archives))
