"""Runs the cluster in one process on real zvols or LVM-thin, inside a virtual machine with its own kernel."""

from __future__ import annotations

import contextlib
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import three_nodes
from three_nodes import ThreeNodes, running_cluster

from kvorum.guests.qemu.qmp import Monitor
from kvorum.storage import Storages
from kvorum.storage.kinds.lvm.thin import LvmThinStorage
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

STORAGE = "real"


def sh(script: str) -> str:
    return subprocess.run(["sh", "-euc", script], check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.contextmanager
def _pool(node: str, is_zfs: bool, mib: int) -> Iterator[None]:
    name = f"pool-{node}"
    device = sh(f"truncate -s {mib}M /tmp/{name}; losetup --find --show /tmp/{name}").strip()
    thin = f"vgcreate {name} {device}; lvcreate -y --type thin-pool -L 160M -n data {name}"
    sh(f"zpool create {name} {device}" if is_zfs else thin)
    try:
        yield
    finally:
        sh(f"zpool destroy {name}" if is_zfs else f"vgremove --force {name}")
        sh(f"losetup --detach {device}; rm /tmp/{name}")


@contextlib.asynccontextmanager
async def cluster_with_pools(kind: str, pool_mib: int = 256) -> AsyncIterator[ThreeNodes]:
    """Yields a cluster whose ``STORAGE`` has the kind ``zfspool`` or ``lvmthin``, with a pool for each node.

    It changes Kvorum's classes for the rest of the process.
    """
    is_zfs = kind == "zfspool"
    storage_class = ZfsPoolStorage if is_zfs else LvmThinStorage
    original = storage_class.open.__func__

    def open_own_pool(cls, entry, resources):
        own = {"pool" if is_zfs else "vgname": f"pool-{resources.leases.node}"}
        return original(cls, replace(entry, options={**entry.options, **own}), resources)

    three_nodes.DEADLINE_S = 600.0  # the processor is emulated
    Storages.state.__defaults__ = (60.0,)
    Monitor.execute.__kwdefaults__["deadline_s"] = 120.0
    storage_class.open = classmethod(open_own_pool)
    settings = {"pool": "own", "sparse": 1} if is_zfs else {"vgname": "own", "thinpool": "data"}
    with contextlib.ExitStack() as stack:
        for node in three_nodes.NAMES:
            stack.enter_context(_pool(node, is_zfs, pool_mib))
        async with running_cluster(Path(tempfile.mkdtemp(dir="/var/tmp"))) as cluster:
            await cluster.call("POST", "/storage", {"type": kind, "storage": STORAGE, **settings})
            yield cluster
