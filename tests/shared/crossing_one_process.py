"""Makes the cluster in one process (``three_nodes.py``) a site for the crossing walk and the ledger."""

from __future__ import annotations

import contextlib
import logging
import resource
import signal
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from crossing_disks import NodeDisks
from crossing_plan import INCIDENTS
from crossing_site import Site, files, volumes_in
from plain_containers import mounted
from three_nodes import DEADLINE_S, NAMES, TIMING, ThreeNodes
from typical_hardware import disk_options

from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.replication.records import failover
from kvorum.storage import Storages
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.store import Rename

_FORMAT = logging.Formatter("%(asctime)s.%(msecs)03d %(message)s", "%T")
Disks = Mapping[str, NodeDisks]


class OneProcess(Site):
    """Three nodes in this process. They share one store, so the network can't be partitioned.

    A node without ``disks`` loses no write in a power cut. ``log`` is the growing list of the log's records.
    """

    nodes, faults, daemons = NAMES, ("cut", "daemon"), ("pvedaemon",)
    incidents = {*INCIDENTS} - {"adopt"}
    schedule = "*:*:0/15"
    poll_s, operation_s, failover_s, deadline_s = 0.25, 1.0, TIMING.fenced + 1, 4 * DEADLINE_S

    def __init__(self, cluster: ThreeNodes, disks: Disks, log: Sequence[logging.LogRecord]) -> None:
        self._cluster, self._disks, self._log = cluster, disks, log
        self._without_power: list[logging.LogRecord] = []
        """The errors of disks that had lost their power. A real node would have done nothing more."""
        self.shared = self.shared_on_nodes = cluster.root / "shared"
        self.shared.mkdir(exist_ok=True)
        self.disk_options = disk_options(cluster.facts)

    async def call(self, node: str, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        return await self._cluster.call(verb, path, parameters, on=node)

    def up(self) -> list[str]:
        return [name for name in NAMES if self._cluster[name].is_up]

    def is_idle(self, node: str, vmid: int) -> bool:
        return self._cluster[node].service(GuestManager).gate.busy(vmid) is None

    def resets(self) -> dict[str, int]:
        return {}

    def monitors(self, node: str) -> list[Path]:
        return files(self._cluster[node].paths.guests_run, "*.mon")

    def local(self, node: str) -> Path:
        return self._cluster[node].paths.state / "vz"

    def volumes(self) -> list[tuple[str, str]]:
        return volumes_in({name: self.local(name) for name in NAMES}, self.shared)

    async def failovers(self, node: str) -> list[str]:
        store = self._cluster.store
        return [str(each.vmid) for each in failover.read_all(store)]

    async def move(self, node: str, source: str, target: str) -> None:
        await self._cluster.store.transact([Rename(source, target)])

    def logs(self) -> str:
        return "\n".join(map(_FORMAT.format, self._log[-150:]))

    def crashes(self) -> list[str]:
        records = (record for record in self._log if record.exc_info)
        return [_FORMAT.format(record) for record in records if record not in self._without_power]

    async def cut(self, machine: str) -> None:
        node, disks = self._cluster[machine], self._disks.get(machine)
        if disks is None:
            await node.kill()
            return
        node.halt()
        disks.lose_power()
        before = len(self._log)
        await node.close()  # its cancelled requests and tasks still clean up
        self._without_power += [
            record
            for record in self._log[before:]
            if record.exc_info and isinstance(record.exc_info[1], OSError)
        ]
        disks.remount()

    async def fail_system_disk(self, node: str) -> None:
        self._disks[node].system.go_read_only()

    async def kill_daemon(self, node: str, daemon: str) -> None:
        await self._cluster[node].restart_daemon()

    async def kill_replica_server(self, node: str, job: str) -> None:
        if server := ReplicaServer.attach(self._cluster[node].paths.sync_sessions / job):
            server.process.signal(signal.SIGKILL)
            await server.detach()

    async def fail_writes(self, node: str, pid: int) -> None:
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))

    async def recover(self) -> None:
        for name in set(NAMES) - set(self.up()):
            await self._cluster[name].boot()

    @contextlib.asynccontextmanager
    async def opened(self, node: str, volume: str) -> AsyncIterator[Path]:
        id, storages = VolumeId.parse(volume), self._cluster[node].service(Storages)
        if isinstance(kind := storages.of(id), DirectoryStorage):
            yield kind.path(id)
            return
        async with storages.volumes.reading(id, "the walk") as source:
            yield source.path

    def mounts(self, node: str, vmid: int) -> dict[str, Path]:
        return {key: each.path for key, each in mounted(self._cluster, node, vmid).items()}
