"""Moves a guest's snapshots on real zvols or LVM-thin. Runs inside a virtual machine with its own kernel.

The cluster runs in one process, and each node has a pool of its own. The arguments are the kind of storage
and the name of a check.
"""

from __future__ import annotations

import asyncio
import sys

from own_pools import STORAGE, cluster_with_pools, sh
from snapshot_histories import Guest, volumes
from three_nodes import ThreeNodes

KIND, CHECK = sys.argv[1:]
IS_ZFS = KIND == "zfspool"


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
    async with cluster_with_pools(KIND) as cluster:
        cluster.patch.setattr("kvorum.replication.jobs.following.QUIET_S", 3600)  # only the check starts runs
        await {"migration": migration, "failover": failover}[CHECK](cluster)
    print("done")


asyncio.run(main())
