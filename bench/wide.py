"""Times the tutorial's commands and the requests of the page's tabs, with few and with many protected guests.

Three nodes run in one process, and the disks are in memory. Protect has given each VM a replica, HA and
backups on two nodes. The VMs are spread over the nodes, are off, and differ in their disks and snapshots.
Their replication jobs are never due, so that no run adds to a figure.

A figure is the processor time of all daemons and their programs for one call of the API, in milliseconds.
A request counts with the least of three calls, and a guest's settings change before each, so that no daemon
can repeat its last answer. The output lists the slowest first. ``--profiles`` keeps a profile of each.
"""

from __future__ import annotations

import argparse
import asyncio
import cProfile
import gc
import itertools
import logging
import os
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest
from copy_cost import enter_units_environment  # this puts the tests' helpers on the path
from figures import show

# isort: split
import node_qemu
import three_nodes
from three_nodes import NAMES, ThreeNodes, running_cluster

from kvorum.api.tasks import TaskRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.records.config import jobs

FIRST, TRIES, AT_ONCE = 1000, 3, 3
VM = f"/nodes/n1/qemu/{FIRST}"
TABS = {
    "overview": "/cluster/resources /cluster/status /cluster/problems /cluster/tasks "
    "/kvorum/cluster/failures",
    "guests": f"/kvorum/cluster/guest-addresses?vms={FIRST} /nodes/n1/qemu /cluster/nextid",
    "coverage": f"/kvorum/cluster/protection /kvorum/cluster/protect?vms={FIRST} /kvorum/cluster/settings",
    "snapshots": "/kvorum/snapshot-jobs",
    "backups": "/cluster/backup /cluster/backup-info/not-backed-up /kvorum/cluster/backup-results "
    "/kvorum/cluster/backups",
    "replication": "/cluster/replication /nodes/n1/replication /kvorum/orphaned-copies",
    "ha": "/cluster/ha/status/current /cluster/ha/resources /cluster/ha/rules /kvorum/cluster/ha/outlook",
    "storage": "/storage /nodes/n1/storage /nodes/n1/storage/local/content "
    "/kvorum/nodes/n1/storage/local/usage /kvorum/nodes/n1/leftovers",
    "networks": "/kvorum/cluster/networks /kvorum/cluster/forwards",
    "activity": "/cluster/log /nodes/n1/tasks",
    "access": "/access/users /access/acl /access/permissions /pools",
    "settings": "/cluster/options /cluster/firewall/rules /kvorum/cluster/notifications/status",
    "node": "/nodes /nodes/n1/status /kvorum/nodes/n1/sleep",
    "guest": f"{VM}/status/current {VM}/config {VM}/pending {VM}/migrate {VM}/firewall/rules "
    f"/kvorum/cluster/protection?vmid={FIRST} /kvorum/guests/{FIRST}/timeline /kvorum/copies/{FIRST} "
    f"/nodes/n1/replication?guest={FIRST} /nodes/n1/tasks?vmid={FIRST}",
}
"""The requests whose answers can grow with the guests. They include those of the tutorial's listings."""


def used_s() -> float:
    """Returns the processor time of this process, and of the programs that it has waited for."""
    times = os.times()
    return time.process_time() + times.children_user + times.children_system


class Site:
    """Grows a cluster, and times its methods."""

    def __init__(self, cluster: ThreeNodes, profiles: Path | None) -> None:
        self._cluster, self._profiles = cluster, profiles
        self._count, self._edits = 0, itertools.count()
        self.times: dict[str, dict[int, float]] = defaultdict(dict)

    async def grow(self, count: int) -> None:
        """Add protected VMs until there are ``count``."""
        vmids, places = range(FIRST + self._count, FIRST + count), asyncio.Semaphore(AT_ONCE)

        async def add(vmid: int) -> None:
            async with places:
                await self._create(vmid)

        await asyncio.gather(*map(add, vmids))
        await self._protect(*vmids)
        self._count = count

    async def _create(self, vmid: int) -> None:
        node = NAMES[(vmid - FIRST) % len(NAMES)]
        disks = {f"scsi{n}": "local:0.002,format=qcow2" for n in range(2 if vmid % 7 == 0 else 1)}
        await self._cluster.create(vmid, node, name=f"guest-{vmid}", tags=f"team{vmid % 11}", **disks)
        if vmid % 5 == 0:
            await self._cluster.run("POST", f"/nodes/{node}/qemu/{vmid}/snapshot", {"snapname": "installed"})

    async def _protect(self, *vmids: int) -> None:
        request = {"vms": ",".join(map(str, vmids)), "test": 0, "replica-schedule": "2099-1-1"}
        await self._cluster.run("POST", "/kvorum/cluster/protect", request)
        await self._until_idle()

    async def _until_idle(self) -> None:
        runners = [each.service(TaskRunner) for each in self._cluster.nodes.values()]
        while running := [(runner, str(task.upid)) for runner in runners for task in runner.running()]:
            await running[0][0].wait(running[0][1])

    async def _time(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        began = used_s()
        await work()
        used_ms = round(1000 * (used_s() - began), 1)
        self.times[name][self._count] = min(used_ms, self.times[name].get(self._count, used_ms))

    async def _profile(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        if self._profiles is not None:
            with cProfile.Profile() as profile:
                await work()
            profile.dump_stats(self._profiles / f"{self._count} {name.replace('/', '_')}")

    async def _change_something(self) -> None:
        await self._cluster.call("PUT", f"{VM}/config", {"description": f"edit {next(self._edits)}"})
        await asyncio.sleep(0.1)

    async def time_requests(self) -> None:
        """Time each request of ``TABS``."""
        for request in " ".join(TABS.values()).split():
            path, _, query = request.partition("?")
            get = partial(self._cluster.call, "GET", path, dict([query.split("=")] if query else []))
            for _ in range(TRIES):
                await self._change_something()
                await self._time(request, get)
            await self._change_something()
            await self._profile(request, get)

    async def time_commands(self) -> None:
        """Take one more VM through the tutorial, and remove it again."""
        for step in (self._time, self._profile) if self._profiles else (self._time,):
            for name, work in self._commands(100 + next(self._edits)).items():
                await step(name, work)

    def _commands(self, vmid: int) -> dict[str, Callable[[], Awaitable[object]]]:
        cluster = self._cluster

        async def migrate() -> None:
            request = {"target": jobs(cluster.store)[f"{vmid}-0"].target, "online": 1}
            await cluster.run("POST", f"/nodes/n1/qemu/{vmid}/migrate", request)
            await three_nodes.until(lambda: cluster.node_of(vmid) != "n1")
            await self._until_idle()

        async def destroy() -> None:
            await cluster.call("DELETE", f"/cluster/ha/resources/vm:{vmid}")
            path = f"/nodes/{cluster.node_of(vmid)}/qemu/{vmid}"
            await cluster.run("POST", f"{path}/status/stop")
            await cluster.run("DELETE", path, {"purge": 1})

        return {
            "qm create": partial(cluster.create, vmid, scsi0="local:0.002,format=qcow2"),
            "qm start": partial(cluster["n1"].service(GuestManager).start, vmid, paused=True),
            "pvecm protect": partial(self._protect, vmid),
            "qm migrate": migrate,
            "pvenode problems": partial(cluster.call, "POST", "/cluster/problems"),
            "qm destroy": destroy,
        }


async def main(counts: list[int], profiles: Path | None) -> None:
    """Print all figures."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, pytest.MonkeyPatch.context() as patch:
        node_qemu.use(patch, Path(folder))
        patch.setattr(three_nodes, "DEADLINE_S", 7200.0)
        async with running_cluster(Path(folder)) as cluster:
            gc.freeze()  # as the daemons do after their start
            site = Site(cluster, profiles)
            for count in counts:
                await site.grow(count)
                await site.time_requests()
                await site.time_commands()
                show("wide", ms=dict(sorted(site.times.items(), key=lambda each: -each[1][count])))


if __name__ == "__main__":
    enter_units_environment()
    logging.disable()  # each VM warns that it lacks KVM, and is killed at the end
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--guests", type=int, nargs="+", default=[3, 300])
    parser.add_argument("--profiles", type=Path, help="a folder for the profiles")
    options = parser.parse_args()
    asyncio.run(main(options.guests, options.profiles))
