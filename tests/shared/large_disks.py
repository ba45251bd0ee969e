"""A synchronous VM 100 whose qcow2 image has many tables, and a witness of the work on such tables."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from sync_world import JOB, World
from three_nodes import ThreeNodes, until

from kvorum.guests.qemu.qmp import Monitor
from kvorum.replication.transfer.target import Receiver
from kvorum.storage.images import operations, qcow2_snapshots


async def large_guest(world: World) -> None:
    """Start the VM on n1, and wait until it is in sync. Only ``ThreeNodes.write`` writes to its disk."""
    await world.cluster.call("PUT", "/storage/local", {"preallocation": "metadata"})
    await world.cluster.create(100, scsi0="local:5,format=qcow2")
    await world.add_job()
    await world.operate("POST", "status/start")
    await until(lambda: world.state.session and world.replica().session)


def points_in_disk(cluster: ThreeNodes) -> int:
    """Returns the number of snapshots in the VM's own disk."""
    image = cluster.image(cluster.node_of(100), cluster.config(100).disks["scsi0"].volume)
    return len(qcow2_snapshots.table(image))


async def at_rest(cluster: ThreeNodes) -> None:
    """Wait until no node cleans up after a run."""
    for node in cluster.nodes.values():
        if node.is_up:
            async with node.service(Receiver).exclusive(JOB, while_served=True):
                pass


class SnapshotWork:
    """Notes each creation, deletion and rollback of a snapshot inside an image."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self._cluster, self._seen = cluster, set[str]()
        self._meanwhile: Callable[[], Awaitable[None]] | None = None
        by_program, execute = operations._snapshot, Monitor.execute

        async def noted(flag: str, verb: str, path: Path, name: str) -> None:
            self._seen.add(verb)
            if self._meanwhile is not None and cluster.runs_on(100):
                await self._meanwhile()
            elif self._meanwhile is not None:
                self._seen.add("while the guest is paused")
            await by_program(flag, verb, path, name)

        async def executed(monitor: Monitor, *command: Any, **options: Any) -> Any:
            if "internal-sync" in str(command):
                self._seen.add("in a process that serves the disk")
            return await execute(monitor, *command, **options)

        cluster.patch.setattr(operations, "_snapshot", noted)
        cluster.patch.setattr(Monitor, "execute", executed)

    def take(self) -> set[str]:
        """Returns the kinds of work since the last call."""
        seen, self._seen = self._seen, set()
        return seen

    @contextlib.asynccontextmanager
    async def beside(self, meanwhile: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
        """Let each piece of work last until ``meanwhile`` has returned."""
        self._meanwhile = meanwhile
        yield
        await at_rest(self._cluster)
        self._meanwhile = None
