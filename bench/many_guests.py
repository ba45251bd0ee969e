"""Measures a guest's share of Protect and of a night's backups, on clusters with few and with many guests.

Three nodes run in one process, and the disks are in memory. The guests are off. Each figure is processor
time for one guest.

- ``protect``: Protect gives every guest a replica. Only the daemons count.
- ``night``: each guest has 14 backups in one repository. Most are made up, and share the data of a real one.
  A job backs up ``SAMPLE`` guests, and prunes one backup of each. All processes count. The final
  ``restic prune`` is shared among all guests.
"""

from __future__ import annotations

import argparse
import asyncio
import datetime
import json
import logging
import tempfile
import time
from pathlib import Path

import pytest
from copy_cost import enter_units_environment, used_s  # this puts the tests' helpers on the path
from figures import show

# isort: split
import node_qemu
from backed_up_guests import STORAGE, add_repositories, repository
from msgspec.structs import replace
from restic_repository import add_snapshot
from three_nodes import ThreeNodes, running_cluster

from kvorum.storage import Storages
from kvorum.storage.kinds.restic.catalog import data_tags
from kvorum.storage.kinds.restic.storage import ResticStorage

BACKUPS, SAMPLE, DISK_MIB = 14, 5, 12


async def create(cluster: ThreeNodes, vmids: range) -> None:
    """Create VMs with an empty disk of three pieces."""
    for vmid in vmids:
        await cluster.create(vmid, scsi0=f"local:{DISK_MIB / 1024},format=qcow2")


async def protect(cluster: ThreeNodes, vmids: range) -> float:
    """Returns a guest's share of Protect."""
    await create(cluster, vmids)
    request = {"vms": ",".join(map(str, vmids)), "ha": 0, "backup": 0, "replica": 1}
    before = time.process_time()
    await cluster.run("POST", "/kvorum/cluster/protect", request)
    return (time.process_time() - before) / len(vmids)


async def write(cluster: ThreeNodes, vmids: range, pieces: int, byte: int) -> None:
    """Write to the first pieces of each disk."""
    for vmid in vmids:
        image = cluster.image("n1", cluster.config(vmid).disks["scsi0"].volume)
        writes = [f"-cwrite -q -P {byte} {4 * number}M 64k" for number in range(pieces)]
        assert await (await asyncio.create_subprocess_exec("qemu-io", *writes, image)).wait() == 0


async def add_history(cluster: ThreeNodes, kind: ResticStorage, vmids: range) -> None:
    """Give the guests their earlier backups, which have the data of the first real one."""
    real = (await kind.catalog()).backups
    rows = {row["id"]: row for row in json.loads(kind.repository.run("snapshots", "--json"))}
    for vmid in vmids:
        model = next((each for each in real if each.vmid == vmid), real[0])
        assert model.state.made is not None
        for days in range(model.vmid == vmid, BACKUPS):
            at, key = model.state.made.time - days * 86400, f"{vmid}x{days}"
            moment = datetime.datetime.fromtimestamp(at).astimezone()
            name = f"backup/vzdump-qemu-{vmid}-{moment:%Y_%m_%d-%H_%M_%S}.restic"
            record = replace(model.state, key=key, made=replace(model.state.made, time=at, order=at))
            for id, tags in ((model.snapshot.id, data_tags(key, name)), (model.records[0], [record.tag])):
                add_snapshot(repository(cluster, "n1"), rows[id] | {"time": moment.isoformat(), "tags": tags})


async def night(cluster: ThreeNodes, vmids: range) -> float:
    """Returns a guest's share of a night."""
    sample, prunes = vmids[:SAMPLE], list[float]()
    await create(cluster, sample)
    await write(cluster, sample, DISK_MIB // 4, 1)
    await add_repositories(cluster)
    job = {"vmid": ",".join(map(str, sample)), "storage": STORAGE, "prune-backups": f"keep-last={BACKUPS}"}
    await cluster.run("POST", "/nodes/n1/vzdump", job)
    kind = cluster["n1"].service(Storages).get(STORAGE)
    assert isinstance(kind, ResticStorage)
    await add_history(cluster, kind, vmids)
    assert len((await kind.catalog()).backups) == BACKUPS * len(vmids)
    await write(cluster, sample, 1, 2)
    reclaim = ResticStorage.reclaim

    async def timed_reclaim(*arguments: object) -> None:
        before = used_s()
        await reclaim(*arguments)  # type: ignore[arg-type]
        prunes.append(used_s() - before)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ResticStorage, "reclaim", timed_reclaim)
        before = used_s()
        log = (await cluster.run("POST", "/nodes/n1/vzdump", job)).log
        used = used_s() - before
    assert log.count("removing backup") == SAMPLE, log
    return (used - sum(prunes)) / SAMPLE + sum(prunes) / len(vmids)


async def main(counts: list[int], steps: list[str]) -> None:
    """Print the figures."""
    for step in steps:
        for count in counts:
            with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, pytest.MonkeyPatch.context() as patch:
                node_qemu.use(patch, Path(folder))
                patch.setattr("three_nodes.DEADLINE_S", 7200)
                async with running_cluster(Path(folder)) as cluster:
                    share_s = await {"protect": protect, "night": night}[step](
                        cluster, range(100, 100 + count)
                    )
                    show("many_guests", step=step, guests=count, share_s=round(share_s, 3))


if __name__ == "__main__":
    enter_units_environment()
    logging.disable()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--guests", type=int, nargs="+", default=[20, 200])
    parser.add_argument("--steps", nargs="+", choices=["protect", "night"], default=["protect", "night"])
    options = parser.parse_args()
    asyncio.run(main(options.guests, options.steps))
