"""Tests the tracking of changes with each kind of device, and beside the other operations on disks."""

from __future__ import annotations

import shutil
import subprocess

import pytest
from guest_copies import OFF, cloned, copies, power, recover
from replica_bytes import image
from system.together.test_tracked_changes import DATA_MIB, Disk, disk, world_fixture  # noqa: F401
from three_nodes import until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.sync import source

# ruff: noqa: F811
JOB = "/cluster/replication/100-0"


@pytest.mark.parametrize("mode", ["async", "sync"])
async def test_every_device_has_no_filter_between_runs_through_operations_while_the_guest_writes(world, mode):
    cluster, new = world.cluster, "local:0.01,format=qcow2"
    more = {
        "virtio2": f"{new},iothread=1",
        "scsi2": f"{new},iothread=1,discard=on",
        "sata1": f"{new},mbps=50",
    }
    await world.create(second="qcow2", scsihw="virtio-scsi-single", ide1=new, **more)
    await world.add_job(mode=mode)
    await cluster.run_replication(100)
    for verb, path, parameters in (
        ("POST", "status/start", {}),
        ("POST", "snapshot", {"snapname": "one", "vmstate": 1}),
        ("DELETE", "snapshot/one", {}),
        ("PUT", "resize", {"disk": "virtio2", "size": "+1M"}),
        ("POST", "clone", {"newid": 101}),
        ("POST", "move_disk", {"disk": "virtio2", "storage": "local", "format": "raw", "delete": 1}),
        ("POST", "config", {"scsi3": new}),
        ("POST", "migrate", {"target": "n2", "online": 1, "with-local-disks": 1}),
    ):
        await world.operate(verb, path, **parameters)
        await world.witness.sees_writes(cluster.node_of(100))
        await cluster.run_replication(100)
        used = await cluster[cluster.node_of(100)].service(GuestManager).require_qemu(100).used_nodes()
        assert all(name.startswith(("drive-", "sync-", "point-")) for name in used), path
    await cluster["n2"].kill()
    await cluster["n2"].boot()
    await world.operate("POST", "status/start")
    await world.operate("POST", "status/suspend")
    await cluster.run_replication(100)
    await until(lambda: mode != "sync" or world.session)
    assert not await world.differences()
    await copies(cluster, kind="last-state")


async def test_a_write_right_after_a_stop_in_sync_reaches_the_replica(world):
    disk = Disk(world.cluster)
    await disk.create(mode="sync")
    await until(lambda: world.state.session)
    await world.cluster.run_replication(100)
    await world.cluster["n1"].service(GuestManager).stop(100)
    disk.write_by_hand(9, 5)
    await disk.replicates_reading(3 * DATA_MIB)


async def test_a_crash_after_data_was_zeroed_leaves_no_copy(disk):
    cluster = disk.cluster
    await disk.create()
    await disk.write(2, 3)
    await disk.replicates_reading(2)
    await disk.write(0, 3)
    await cluster["n1"].kill()
    await cluster["n1"].boot()
    await disk.replicates_reading(2 * DATA_MIB + 4)
    await copies(cluster, ("replica", "n2"))


async def test_a_new_disk_with_an_old_name_has_not_gone_back(disk):
    cluster = disk.cluster
    await disk.create()
    await disk.write(2, 3)
    await disk.replicates_reading(2)
    await cluster.call("PUT", JOB, {"disable": 1})
    await power(cluster, "stop")
    for change in ({"delete": "scsi0"}, {"delete": "unused0"}, {"scsi0": "local:0.0625,format=qcow2"}):
        await disk.operate("POST", "config", **change)
    await cluster.call("PUT", JOB, {"disable": 0})
    await disk.replicates_reading(3 * DATA_MIB)
    await copies(cluster, kind="last-state")


async def test_a_doubt_follows_the_guest_to_another_node(disk):
    cluster = disk.cluster
    await disk.create()
    shutil.copy2(disk.image, saved := cluster.root / "saved")
    await cluster.write(100, 7)
    await cluster.run_replication(100)
    await cluster.call("PUT", JOB, {"disable": 1})
    await power(cluster, "stop")
    saved.replace(disk.image)
    await disk.operate("POST", "migrate", target="n3")
    await cluster.call("PUT", JOB, {"disable": 0})
    await disk.replicates_reading(3 * DATA_MIB)
    [kept] = await copies(cluster, ("last-state", "n2"), kind="last-state")
    assert await cloned(cluster, kept, 101) == 7


async def test_an_old_image_leaves_the_writes_that_only_a_session_has(world):
    disk, cluster = Disk(world.cluster), world.cluster
    cluster.patch.setattr(source, "TIMES_S", 0.1)
    await disk.create(mode="sync")
    await cluster.run_replication(100)
    shutil.copy2(disk.image, saved := cluster.root / "saved")
    await cluster.write(100, 7)
    record = cluster["n1"].paths.state / "changes/100/record.json"
    await until(lambda: str(disk.image.stat().st_mtime_ns) in record.read_text())
    await cluster["n1"].kill()
    shutil.copy2(saved, disk.image)
    await cluster["n1"].boot()
    await power(cluster, "start")
    [kept] = await copies(cluster, ("last-state", "n2"), kind="last-state")
    assert await cloned(cluster, kept, 101) == 7


async def test_a_start_in_sync_undoes_a_write_to_the_replica_and_a_failover_leaves_no_snapshot(world):
    disk, cluster = Disk(world.cluster), world.cluster
    await disk.create(mode="sync")
    await power(cluster, "stop")
    await until(lambda: world.state.is_marked)
    subprocess.run(["qemu-io", "-c", "write -q -P 9 5M 64k", await image(cluster)], check=True)
    await power(cluster, "start")
    await disk.replicates_reading(1)
    await until(lambda: world.state.session)
    await cluster["n1"].kill()
    await recover(cluster, (await copies(cluster, ("replica", "n2"), kind="replica"))[0], **OFF)
    assert [row["name"] for row in await cluster.call("GET", f"{cluster.vm(100)}/snapshot")] == ["current"]
