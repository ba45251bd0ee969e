"""A guest that writes, with a synchronous job, on three nodes in one process and with the nodes' QEMU."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import node_qemu
import pytest
from counting_guest import DISK_BYTES, write_image
from guests_world import qemu_facts
from three_nodes import DEADLINE_S, Node, ThreeNodes, running_cluster, until
from write_witness import Witness

from kvorum.api.declaration import Identity
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import NoQuorum
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.replication.records import primary
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.record import Record
from kvorum.replication.records.replica import Replica
from kvorum.replication.records.reports import SyncState
from kvorum.replication.transfer.target import Receiver

JOB = "100-0"
KEYS = ("scsi0", "scsi1")


class World:
    """VM 100 on n1 with a qcow2 and a raw disk, and its job to n2."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self.cluster = cluster
        self.witness = Witness(100, len(KEYS), self._monitors)

    def _monitors(self) -> Mapping[str, Path]:
        nodes = self.cluster.nodes.values()
        return {node.name: node.paths.guests_run / "100.mon" for node in nodes if node.store.alive}

    async def create(self, storage: str = "local", second: str = "raw", **settings: object) -> None:
        image = self.cluster.root / "boot.raw"
        write_image(image, len(KEYS))
        formats = ("qcow2" if storage == "local" else "raw", second)
        contents = (f"0,import-from={image}", DISK_BYTES / (1 << 30))
        disks = {
            key: f"{storage}:{content},format={format},cache=writethrough"
            for key, content, format in zip(KEYS, contents, formats, strict=True)
        }
        await self.cluster.create(100, boot="order=scsi0;scsi1", **disks, **settings)

    async def add_job(self, **options: object) -> list[str]:
        job = {"id": JOB, "target": "n2", "schedule": "2099-1-1", "mode": "sync", **options}
        warnings: list[str] = []
        await self.cluster.answer(Identity("root@pam"), "POST", "/cluster/replication", job, "", warnings)
        return warnings

    async def start(self, storage: str = "local", second: str = "raw", **settings: object) -> None:
        await self.create(storage, second, **settings)
        await self.add_job()
        await self.operate("POST", "status/start")
        await self.in_sync()

    async def operate(self, verb: str, path: str, **parameters: object) -> str:
        return (await self.cluster.run(verb, f"{self.cluster.vm(100)}/{path}", parameters)).log

    @property
    def state(self) -> Freshness:
        node = next(node for node in self.cluster.nodes.values() if node.is_up)
        return node.service(FreshnessReader).of(100)[0]

    @property
    def session(self) -> str:
        """The session that stands in the record, or ""."""
        record = primary.stored(self.cluster.store, 100)
        return copy.session if record is not None and (copy := record.in_sync) is not None else ""

    async def reaches(self, state: SyncState) -> None:
        await until(lambda: self.state.sync is not None and self.state.sync.state is state)

    async def in_sync(self, after: str = "") -> str:
        """Wait until the guest writes in another session than ``after``, and return that session."""
        await until(lambda: self.state.session not in ("", after))
        await self.reaches(SyncState.IN_SYNC)
        await self.witness.sees_writes(self.cluster.node_of(100))
        return self.session

    @contextlib.asynccontextmanager
    async def staying_in_sync(self) -> AsyncIterator[None]:
        """Fail if a version of the record that the block writes has no replica in sync."""
        store, versions = self.cluster.store, list[str]()

        async def note() -> None:
            async for change in store.watch(primary.path(100)):
                versions.append(change.file.text if change.file else "")

        async with cancelled_on_exit(asyncio.create_task(note())):
            await asyncio.sleep(0)
            yield
        records = [msgspec.json.decode(text, type=Record) for text in versions]
        assert self.session and records and all(record.in_sync for record in records), versions

    async def status(self) -> dict[str, Any]:
        return dict(
            await self.cluster.call("GET", f"/nodes/{self.cluster.node_of(100)}/replication/{JOB}/status")
        )

    async def ha_waits(self) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while "accept the loss" not in str(await self.cluster.call("GET", "/cluster/ha/status/current")):
                await asyncio.sleep(0.1)

    def replica(self, node: str = "n2") -> Replica:
        replica = self.cluster[node].service(Receiver).replicas.read(JOB)
        assert replica is not None
        return replica

    def signal_server(self, number: int, node: str = "n2") -> None:
        server = ReplicaServer.attach(self.cluster[node].paths.sync_sessions / JOB)
        assert server is not None
        server.process.signal(number)
        server.process.detach()

    async def assert_equal_disks(self) -> None:
        """Pause the guest, and compare all bytes of its disks with those of the replica.

        The guest may leave sync by itself, as for the removal of restore points after a migration. So only a
        comparison counts during which one session has stood in the record.
        """
        manager = self.cluster[self.cluster.node_of(100)].service(GuestManager)
        await manager.suspend(100)  # waits for a restore point, which would resume the guest
        session, differences = "", []
        while not session or session != self.session:
            await until(lambda: self.session)
            session = self.session
            differences = await self.differences()
        assert not differences, differences
        await manager.resume(100)

    async def differences(self) -> list[str]:
        node, target, found = self.cluster.node_of(100), self.state.node, []
        receiver = self.cluster[target].service(Receiver)
        async with receiver.exclusive(JOB, while_served=True):
            await receiver.sessions.settle(JOB)  # during a run, overlays have the latest writes
            for key, (name, _) in self.replica(target).volumes.items():
                disk = self.cluster.config(100).disks[key].volume
                assert disk is not None
                images = self.cluster.image(node, disk), self.cluster.image(target, VolumeId.parse(name))
                done = subprocess.run(["qemu-img", "compare", "-U", *images], capture_output=True, text=True)
                found += [f"{key}: {done.stdout}{done.stderr}"] if done.returncode else []
        return found


@contextlib.contextmanager
def unanswered_store(node: Node) -> Iterator[list[float]]:
    """Let all transactions of a node fail, although the membership stays as it is."""
    attempts: list[float] = []

    async def refuse(*_: object, **__: object) -> int:
        attempts.append(time.monotonic())
        raise NoQuorum("the store does not answer")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node.store, "transact", refuse)
        yield attempts


@contextlib.asynccontextmanager
async def running_world(root: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    """Yields a cluster without the guest. The path of ``root`` must be short enough for sockets."""
    node_qemu.use(monkeypatch, root)
    async with running_cluster(root, await qemu_facts()) as cluster:
        world = World(cluster)
        async with world.witness.watching():
            yield world
    shutil.rmtree(root)


@pytest.fixture(name="world")
async def world_fixture(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[World]:
    """A running ``World``, for each test module that imports this fixture."""
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        yield world
