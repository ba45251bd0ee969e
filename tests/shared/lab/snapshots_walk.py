"""Moves a guest's snapshots on real zvols or LVM-thin. Runs inside a virtual machine with its own kernel.

The cluster runs in one process, and each node has a pool of its own. The arguments are the kind of storage
and the name of a check.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import three_nodes
from snapshot_histories import Guest, volumes
from three_nodes import ThreeNodes, running_cluster

from kvorum.storage import Storages
from kvorum.storage.kinds.lvm.thin import LvmThinStorage
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

KIND, CHECK = sys.argv[1:]
IS_ZFS = KIND == "zfspool"
STORAGE = "real"
STORAGE_CLASS = ZfsPoolStorage if IS_ZFS else LvmThinStorage
_open = STORAGE_CLASS.open.__func__


def sh(script):
    return subprocess.run(["sh", "-euc", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def open_own_pool(cls, entry, resources):
    own = {"pool" if IS_ZFS else "vgname": f"pool-{resources.leases.node}"}
    return _open(cls, replace(entry, options={**entry.options, **own}), resources)


@contextlib.contextmanager
def pool(node):
    name = f"pool-{node}"
    device = sh(f"truncate -s 256M /tmp/{name}; losetup --find --show /tmp/{name}").strip()
    thin = f"vgcreate {name} {device}; lvcreate -y --type thin-pool -L 160M -n data {name}"
    sh(f"zpool create {name} {device}" if IS_ZFS else thin)
    try:
        yield
    finally:
        sh(f"zpool destroy {name}" if IS_ZFS else f"vgremove --force {name}")
        sh(f"losetup --detach {device}; rm /tmp/{name}")


def contents(node):
    """Lists a node's volumes and snapshots, without asking Kvorum."""
    if IS_ZFS:
        return sh(f"zfs list -H -r -t volume,snapshot -o name pool-{node}").split()
    return [name for name in sh(f"lvs --noheadings -o lv_name pool-{node}").split() if name != "data"]


async def begin_history(cluster: ThreeNodes) -> Guest:
    guest = await Guest(cluster).create(STORAGE)
    await guest.write(1, 1, 32)
    await guest.snapshot("small")
    await guest.write(2, 8, 8)
    await guest.snapshot("deleted")
    return guest


async def continue_history(guest: Guest) -> None:
    await guest.write(0, 12, 8)
    await guest.grow()
    await guest.write(3, 60, 16)
    await guest.snapshot("big")
    await guest.delete("deleted")
    await guest.write(4, 1, 100)
    await guest.roll_back("big" if IS_ZFS else "small")  # ZFS has no branches
    await guest.write(5, 30, 4)
    await guest.snapshot("last")
    await guest.write(6, 2)


async def migration(cluster: ThreeNodes) -> None:
    """The guest moves while it is stopped, and then while it runs."""
    guest = await begin_history(cluster)
    await continue_history(guest)
    await guest.migrate("n2")
    await guest.run("POST", "status/start")
    await guest.write(7, 3)
    await guest.migrate("n3")
    assert cluster.runs_on(100) == "n3"
    assert contents("n1") == contents("n2") == []
    await guest.check()
    assert len(contents("n3")) == len(await volumes(cluster, "n3", STORAGE)) == 1


async def failover(cluster: ThreeNodes) -> None:
    """The first run sends the old snapshots, and the second follows the changes of the history."""
    guest = await begin_history(cluster)
    await cluster.replicate(100, "n2")
    await continue_history(guest)
    log = (await cluster.run_replication(100)).log
    assert "WARN" not in log, log
    await guest.fail_over("n2")
    await guest.check()


async def main():
    three_nodes.DEADLINE_S = 600.0  # the processor is emulated
    Storages.state.__defaults__ = (60.0,)
    STORAGE_CLASS.open = classmethod(open_own_pool)
    settings = {"pool": "own", "sparse": 1} if IS_ZFS else {"vgname": "own", "thinpool": "data"}
    with contextlib.ExitStack() as stack:
        for node in three_nodes.NAMES:
            stack.enter_context(pool(node))
        async with running_cluster(Path(tempfile.mkdtemp(dir="/var/tmp"))) as cluster:
            cluster.patch.setattr(
                "kvorum.replication.jobs.following.QUIET_S", 3600
            )  # only the check starts runs
            await cluster.call("POST", "/storage", {"type": KIND, "storage": STORAGE, **settings})
            await {"migration": migration, "failover": failover}[CHECK](cluster)
    print("done")


asyncio.run(main())
