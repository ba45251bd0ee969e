"""Tests that a migration reads no range that the disk's storage reports as zeroes."""

from __future__ import annotations

import subprocess

import pytest
from guest_copies import power
from replica_bytes import MIB
from system.together.test_tracked_changes import Disk
from three_nodes import ThreeNodes

from kvorum.replication.copies.migration import ReplicaCopies
from kvorum.storage.kinds.lvm import thin_devices


def assert_zeroes(disk: Disk, place: str) -> None:
    command = ["-f", disk.image.suffix[1:] or "raw", "-c", f"read -q -P 0 {place}", disk.image]
    subprocess.run(["qemu-io", "-r", "-U", *command], check=True)


async def test_a_trim_after_the_last_run_is_not_read_and_reaches_the_replica(three_nodes: ThreeNodes) -> None:
    cluster, disk, renew = three_nodes, Disk(three_nodes), ReplicaCopies.renew
    await cluster.create(100, scsi0="local:0.25,format=qcow2,discard=on", start=1)
    await cluster.write(100, 7)
    await disk.write(1, 100)
    await cluster.replicate(100, "n2")

    async def trim_afterwards(*arguments):
        copy = await renew(*arguments)
        await disk.send("discard 1M 255M")
        return copy

    cluster.patch.setattr(ReplicaCopies, "renew", trim_afterwards)
    await disk.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
    await disk.send("flush")
    assert cluster.read(100) == 7 and disk.read_bytes < 8 * MIB
    assert_zeroes(disk, "100M 1M")


@pytest.mark.parametrize(("online", "storage"), [(0, "thin"), (1, "thin"), (1, "local")])
async def test_holes_that_only_a_thin_pool_knows_are_not_read(three_nodes: ThreeNodes, online, storage):
    cluster, disk = three_nodes, Disk(three_nodes)
    await cluster.add_lvm()
    await cluster.create(100, scsi0="thin:0.125,discard=on", start=online)
    with disk.image.open("r+b") as device:
        device.write(b"\7" * 2 * MIB)  # the second MiB arrives only if somebody reads it
    cluster.patch.setattr(thin_devices, "allocated_ranges", lambda device, record: [(0, MIB)])
    options = {"online": online, "with-local-disks": 1, "targetstorage": storage}
    await disk.operate("POST", "migrate", target="n2", **options)
    assert cluster.read(100) == 7
    assert_zeroes(disk, "1M 1M")


@pytest.mark.parametrize(("online", "storage"), [(0, "thin"), (1, "thin"), (0, "local"), (1, "local")])
@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_a_disk_migrates_to_a_storage_that_only_the_target_has(
    three_nodes, online, storage, has_snapshot
):
    cluster, folder = three_nodes, three_nodes.root / "only-n2"
    await cluster.add_lvm()
    await cluster.call(
        "POST", "/storage", {"type": "dir", "storage": "own", "path": str(folder), "nodes": "n2"}
    )
    await cluster.create(100, scsi0=f"{storage}:0.125" + ",format=qcow2" * (storage == "local"), start=1)
    await cluster.write(100, 7)
    if has_snapshot:
        await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    if not online:
        await power(cluster, "stop")
    options = {"online": online, "with-local-disks": 1, "targetstorage": "own"}
    await Disk(cluster).operate("POST", "migrate", target="n2", **options)
    image = folder / "images" / cluster.config(100).disks["scsi0"].volume.name
    subprocess.run(
        ["qemu-io", "-rU", "-f", image.suffix[1:], "-c", "read -q -P 7 64k 64k", image], check=True
    )


@pytest.mark.parametrize("storage", ["thin", "local"])
async def test_a_running_disk_never_gets_the_holes_of_a_volume_that_was_entered_by_hand(three_nodes, storage):
    cluster, disk = three_nodes, Disk(three_nodes)
    await cluster.add_lvm()
    await cluster.create(100, scsi0="thin:0.125", start=1)
    await cluster.write(100, 7)
    empty = {"vmid": 100, "filename": "vm-100-disk-1", "size": "128M"}
    await cluster.call("POST", "/nodes/n1/storage/thin/content", empty)
    path = "nodes/n1/qemu-server/100.conf"
    await cluster.store.write(path, cluster.store.read(path).text.replace("disk-0", "disk-1"))
    await disk.operate(
        "POST", "migrate", target="n2", online=1, targetstorage=storage, **{"with-local-disks": 1}
    )
    assert cluster.read(100) == 7
