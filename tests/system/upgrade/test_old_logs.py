"""Tests that nothing relies on the write-intent logs that Kvorum 0.5 has left."""

from __future__ import annotations

import json
import subprocess

import pytest
from guest_copies import power
from system.together.test_tracked_changes import DATA_MIB, Disk, world_fixture  # noqa: F401
from three_nodes import TaskFailed, until
from typical_guest import FLAT_OUT, TypicalGuest

from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.config import jobs


async def upgrade_with(cluster, entry):
    await cluster.store.write("verified/100", json.dumps({"100-0": entry}))
    await cluster["n1"].restart_daemon()


@pytest.mark.parametrize(
    ("mode", "entry", "use"),
    [
        ("async", {"positions": {}}, "migration"),
        ("sync", {"asked_for": 4e9}, "migration"),
        ("sync", {"asked_for": 4e9}, "start"),
    ],
)
async def test_a_replica_that_may_rest_on_a_log_is_compared_before_it_is_used(world, mode, entry, use):
    disk, cluster = Disk(world.cluster), world.cluster
    await disk.create(mode=mode, verify="never")
    await power(cluster, "stop")
    await until(lambda: world.state.is_marked)
    disk.write_by_hand(9, 5)
    await disk.tracker.restamp(100)  # as after a log that has missed this write
    if use == "start":
        await upgrade_with(cluster, entry)
        assert "in sync" not in (await power(cluster, "start")).log
    else:
        await power(cluster, "start")
        await cluster.run_replication(100)
        await upgrade_with(cluster, entry)
        await disk.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
    await disk.replicates_reading(2 * DATA_MIB + 4)
    subprocess.run(["qemu-io", "-rU", "-c", "read -q -P 9 5M 1M", disk.image], check=True)
    await disk.replicates_reading(0)


async def test_a_qemu_that_still_has_the_filter_is_not_read_and_its_guest_goes_on(world):
    guest = TypicalGuest(cluster := world.cluster, load=FLAT_OUT)
    await guest.create()
    await world.add_job(mode="async")
    await guest.start()
    await cluster.run_replication(100)
    async with cluster["n1"].service(Runner).between_runs(jobs(cluster.store)["100-0"], gives_way=False):
        qemu = guest.manager.require_qemu(100)
        [below] = await qemu.used_nodes()
        name = "log-filter-0a-scsi0"
        log = {"driver": "null-co", "size": guest.layout.size}
        filter = {"driver": "copy-before-write", "node-name": name, "file": below, "target": log}
        await qemu.monitor.execute("blockdev-add", filter)
        await qemu.monitor.execute(*qemu.using("scsi0", name))
        await cluster["n1"].restart_daemon()
    with pytest.raises(TaskFailed, match="stop and start the VM"):
        await cluster.run_replication(100)
    await guest.works()
