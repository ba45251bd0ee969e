"""Runs the crossing walk (``tests/shared/crossing_walk.py``) on the cluster in one process.

KVORUM_WALK_SEED names the first seed, KVORUM_WALK_SEEDS the number of seeds, and KVORUM_WALK_ROUNDS the
length of each walk. A chosen seed gets a longer walk, and KVORUM_SOAK gives twenty such walks. With an odd
seed, the guests' disks are on LVM. With every second even seed, the shared disks are in a real Ceph cluster.
A longer walk has an incident after each round. KVORUM_WALK_INCIDENTS names their kinds, with commas between.
It also has the synchronous guest, except beside Ceph, which the nodes' QEMU can't use here.
Each node has a system disk and a data disk that lose unflushed writes (``crossing_disks.py``).
"""

from __future__ import annotations

import contextlib
import logging
import os
import resource
import shutil
import signal
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from typing import Any

import node_qemu
import pytest
from ceph_cluster import Ceph, running_ceph
from crossing_disks import NodeDisks
from crossing_plan import GUESTS, INCIDENTS, SYNCHRONOUS
from crossing_site import Site, files, volumes_in
from crossing_walk import Walk
from depth import SOAK
from fake_lvm import FakeLvm
from guests_world import qemu_facts
from three_nodes import DEADLINE_S, NAMES, TIMING, ThreeNodes, running_cluster
from typical_hardware import disk_options

from kvorum.core.errors import HandledBy
from kvorum.interface import Identity
from kvorum.replication.records import failover
from kvorum.store import Rename
from kvorum.vm.synchronous.server import ReplicaServer

ROOT = Identity("root@pam")
SEED = os.environ.get("KVORUM_WALK_SEED")
FIRST = int(SEED or 456)
"""The default seed has a power cut for three of the guests in its first five rounds."""
SEEDS = int(os.environ.get("KVORUM_WALK_SEEDS") or (20 if SOAK and not SEED else 1))
ROUNDS = int(os.environ.get("KVORUM_WALK_ROUNDS") or (12 if SOAK or SEED else 5))
WANTED = os.environ.get("KVORUM_WALK_INCIDENTS", ",".join(INCIDENTS) if SOAK or SEED else "").split(",")
Disks = Mapping[str, NodeDisks]


class OneProcess(Site):
    """Three nodes in this process. They share one store, so the network can't be partitioned."""

    nodes, faults, daemons = NAMES, ("cut", "daemon"), ("pvedaemon",)
    incidents = {*INCIDENTS} & {*WANTED} - {"adopt"}
    schedule = "*:*:0/15"
    poll_s, operation_s, failover_s, deadline_s = 0.25, 1.0, TIMING.fenced + 1, 4 * DEADLINE_S

    def __init__(self, cluster: ThreeNodes, disks: Disks, log: pytest.LogCaptureFixture) -> None:
        self._cluster, self._disks, self._log = cluster, disks, log
        self.shared = self.shared_on_nodes = cluster.root / "shared"
        self.shared.mkdir(exist_ok=True)
        self.disk_options = disk_options(cluster.facts)

    async def call(self, node: str, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        try:
            return await self._cluster[node].answer(ROOT, verb, path, parameters, DEADLINE_S)
        except HandledBy as other:
            return await self.call(other.node, verb, other.path or path, parameters)

    def up(self) -> list[str]:
        return [name for name in NAMES if self._cluster[name].is_up]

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
        return "\n".join(self._log.text.splitlines()[-150:])

    def crashes(self) -> list[str]:
        return [logging.Formatter().format(record) for record in self._log.records if record.exc_info]

    async def cut(self, machine: str) -> None:
        node, disks = self._cluster[machine], self._disks[machine]
        node.halt()
        disks.lose_power()
        await node.close()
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


class OnLvm(OneProcess):
    """The local disks are in thin pools, and the shared disks in one volume group."""

    has_qcow2, incidents = False, OneProcess.incidents - {"damage"}

    def __init__(
        self, cluster: ThreeNodes, disks: Disks, log: pytest.LogCaptureFixture, lvm: FakeLvm
    ) -> None:
        super().__init__(cluster, disks, log)
        self._lvm, self.disk_storages = lvm, {"local": "thin", "shared": "san"}

    def image(self, node: str, volume: str) -> Path:
        storage, _, name = volume.partition(":")
        return self._lvm.files(f"pve.{node}")[name] if storage == "thin" else super().image(node, volume)

    def volumes(self) -> list[tuple[str, str]]:
        groups = [("", "san", "san"), *((node, "thin", f"pve.{node}") for node in self.up())]
        found = {(node, storage, name) for node, storage, group in groups for name in self._lvm.files(group)}
        # A snapshot is a stray only without its disk.
        prefixes = [(node, f"snap_{name}_") for node, _, name in found]
        return super().volumes() + [
            (node, f"{storage}:{name}")
            for node, storage, name in found
            if not any(node == owner and name.startswith(prefix) for owner, prefix in prefixes)
        ]


class OnCeph(OnLvm):
    """The local disks are in thin pools, and the shared disks in Ceph."""

    def __init__(
        self, cluster: ThreeNodes, disks: Disks, log: pytest.LogCaptureFixture, lvm: FakeLvm, ceph: Ceph
    ) -> None:
        super().__init__(cluster, disks, log, lvm)
        self._ceph, self.pool, self.disk_storages = ceph, ceph.new_pool(), {"local": "thin", "shared": "ceph"}

    def volumes(self) -> list[tuple[str, str]]:
        images = self._ceph.python(f"result = rbd.RBD().list(cluster.open_ioctx({self.pool!r}))")
        return super().volumes() + [("", f"ceph:{name}") for name in images]


@pytest.fixture
def ceph(seed: int) -> Iterator[Ceph | None]:
    with running_ceph() if seed % 4 == 2 else contextlib.nullcontext() as running:
        yield running


def has_sync(ceph: Ceph | None) -> bool:
    return bool(SOAK or SEED) and ceph is None


@pytest.fixture
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("c")
    yield folder
    shutil.rmtree(folder)


@pytest.fixture
def disks(root: Path) -> Iterator[Disks]:
    if os.geteuid() != 0:
        pytest.skip("only root can mount the nodes' disks")
    disks = {name: NodeDisks(root / name) for name in NAMES}
    with contextlib.ExitStack() as stack:
        for each in disks.values():
            stack.callback(each.unmount)
            each.mount()
        yield disks


@pytest.fixture
async def three_nodes(
    ceph: Ceph | None, root: Path, disks: Disks, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[ThreeNodes]:
    if ceph is None:
        node_qemu.use(monkeypatch, root)
    async with running_cluster(root, await qemu_facts()) as cluster:
        yield cluster


@pytest.mark.timeout(1200 + 120 * ROUNDS)
@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS))
async def test_guests_survive_random_operations_and_faults(
    ceph: Ceph | None, three_nodes: ThreeNodes, disks: Disks, caplog: pytest.LogCaptureFixture, seed: int
) -> None:
    caplog.handler.setFormatter(logging.Formatter("%(asctime)s.%(msecs)03d %(message)s", "%T"))
    site = OneProcess(three_nodes, disks, caplog)
    if seed % 2:
        site = OnLvm(three_nodes, disks, caplog, await three_nodes.add_lvm())
    elif ceph is not None:
        site = OnCeph(three_nodes, disks, caplog, await three_nodes.add_lvm(), ceph)
        place = {"monhost": ceph.address, "pool": site.pool, "keyring": ceph.keyring}
        await three_nodes.call("POST", "/storage", {"type": "rbd", "storage": "ceph", **place})
    site.guests = (*GUESTS, SYNCHRONOUS) if has_sync(ceph) else GUESTS
    await Walk(site, seed).run(rounds=ROUNDS)
