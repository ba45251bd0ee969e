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
import shutil
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path

import node_qemu
import pytest
from ceph_cluster import Ceph, running_ceph
from crossing_disks import NodeDisks
from crossing_one_process import Disks, OneProcess
from crossing_plan import GUESTS, INCIDENTS, SYNCHRONOUS
from crossing_walk import Walk
from depth import SOAK
from fake_lvm import FakeLvm
from guests_world import qemu_facts
from three_nodes import NAMES, ThreeNodes, running_cluster

SEED = os.environ.get("KVORUM_WALK_SEED")
FIRST = int(SEED or 456)
"""The default seed has a power cut for three of the guests in its first five rounds."""
SEEDS = int(os.environ.get("KVORUM_WALK_SEEDS") or (20 if SOAK and not SEED else 1))
ROUNDS = int(os.environ.get("KVORUM_WALK_ROUNDS") or (12 if SOAK or SEED else 5))
WANTED = os.environ.get("KVORUM_WALK_INCIDENTS", ",".join(INCIDENTS) if SOAK or SEED else "").split(",")


class OnLvm(OneProcess):
    """The local disks are in thin pools, and the shared disks in one volume group."""

    has_qcow2, incidents = False, OneProcess.incidents - {"damage"}

    def __init__(
        self, cluster: ThreeNodes, disks: Disks, log: Sequence[logging.LogRecord], lvm: FakeLvm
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
        self, cluster: ThreeNodes, disks: Disks, log: Sequence[logging.LogRecord], lvm: FakeLvm, ceph: Ceph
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
    site = OneProcess(three_nodes, disks, caplog.records)
    if seed % 2:
        site = OnLvm(three_nodes, disks, caplog.records, await three_nodes.add_lvm())
    elif ceph is not None:
        site = OnCeph(three_nodes, disks, caplog.records, await three_nodes.add_lvm(), ceph)
        place = {"monhost": ceph.address, "pool": site.pool, "keyring": ceph.keyring}
        await three_nodes.call("POST", "/storage", {"type": "rbd", "storage": "ceph", **place})
    site.incidents = {*site.incidents} & {*WANTED}
    site.guests = (*GUESTS, SYNCHRONOUS) if has_sync(ceph) else GUESTS
    await Walk(site, seed).run(rounds=ROUNDS)
