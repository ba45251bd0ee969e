"""Tests that nothing relies on the write-intent logs that Kvorum 0.5 has left."""

from __future__ import annotations

import subprocess

import pytest
from depth import SOAK
from guest_copies import power
from system.together.test_tracked_changes import DATA_MIB, Disk, world_fixture  # noqa: F401
from three_nodes import until
from typical_guest import FLAT_OUT, TypicalGuest

from kvorum.qemu import block_nodes
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records import verified
from kvorum.replication.records.config import jobs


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
    job = jobs(cluster.store)["100-0"]
    if use == "start":
        await verified.update(cluster.store, job, **entry)
        assert "in sync" not in (await power(cluster, "start")).log
    else:
        await power(cluster, "start")
        await cluster.run_replication(100)
        await verified.update(cluster.store, job, **entry)
        await disk.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
    await disk.replicates_reading(2 * DATA_MIB + 4)
    subprocess.run(["qemu-io", "-rU", "-c", "read -q -P 9 5M 1M", disk.image], check=True)
    await disk.replicates_reading(0)


@pytest.mark.parametrize("mode", ["async", "sync"])
async def test_a_new_daemon_takes_the_filter_out_of_a_busy_guest(world, mode):
    guest = TypicalGuest(cluster := world.cluster, load=FLAT_OUT)
    await guest.create()
    await world.add_job(mode=mode)
    await guest.start()
    for _ in range(30 if SOAK else 1):
        await cluster.run_replication(100)
        async with cluster["n1"].service(Runner).between_runs(jobs(cluster.store)["100-0"], gives_way=False):
            qemu = guest.manager.require_qemu(100)
            [below], name = await qemu.used_nodes(), "log-filter-0a-scsi0"
            log = {"driver": "null-co", "size": guest.layout.size}
            filter = {"driver": "copy-before-write", "node-name": name, "file": below, "target": log}
            await qemu.monitor.execute("blockdev-add", filter)
            await qemu.monitor.execute(*qemu.using("scsi0", name))
            view = {"driver": "snapshot-access", "node-name": "log-view-0a-scsi0", "file": name}
            await qemu.monitor.execute("blockdev-add", view)
            await cluster["n1"].restart_daemon()
        await guest.works()
        nodes = await block_nodes.query_nodes(guest.manager.require_qemu(100).monitor)
        assert not [name for name in nodes if name.startswith("log-")]
    await guest.assert_equal_replica()
