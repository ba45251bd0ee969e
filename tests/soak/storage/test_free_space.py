"""Tests that copies of disks check the free space first, and keep thin disks thin."""

from __future__ import annotations

import asyncio
import shutil
import time
from pathlib import Path
from typing import Any

import pytest
from backup_server import PASSWORD, USER, backup_server
from guest_copies import cloned, copies
from replica_bytes import MIB, pattern, write
from restic_repository import PASSWORD as RESTIC_PASSWORD
from restic_repository import create_repository
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.api.tasks import TaskRunner
from kvorum.backup.restore import live
from kvorum.backup.restore.resuming import LiveRestores
from kvorum.core import reconciler
from kvorum.core.errors import KvorumError
from kvorum.guests.operations.disk_move import mirror
from kvorum.guests.operations.migration import source as migration_source
from kvorum.guests.operations.migration.history_sender import HistorySender
from kvorum.guests.qemu import seeding
from kvorum.storage import Source
from kvorum.storage.model import StorageStatus
from kvorum.storage.storages import STATUS_DEADLINE_S

LIVE = {"target": "n2", "online": 1, "with-local-disks": 1}
SIZE_MIB = 128


def image(cluster: ThreeNodes, vmid: int) -> Path:
    volume = cluster.config(vmid).disks["scsi0"].volume
    assert volume is not None
    return cluster.image(cluster.node_of(vmid), volume)


def allocated(path: Path) -> int:
    return path.stat().st_blocks * 512


class Small:
    """Adds the storage ``small`` of 100 MiB, of which ``room`` is left to disk images."""

    def __init__(self, cluster: ThreeNodes, room_mib: int) -> None:
        self.room, self.folder, real = room_mib * MIB, cluster.root / "small", StorageStatus.of

        def status(directory: Path) -> StorageStatus:
            if not directory.is_relative_to(self.folder):
                return real(directory)
            avail = max(0, self.room - sum(map(allocated, self.images())))
            return StorageStatus(total=100 * MIB, used=100 * MIB - avail, avail=avail)

        cluster.patch.setattr(StorageStatus, "of", status)

    def images(self) -> list[Path]:
        return list(self.folder.glob("images/*/vm-*"))


async def small_storage(cluster: ThreeNodes, room_mib: int, **settings: object) -> Small:
    """Add the small storage, and start VM 100 with 8 MiB of data in a larger disk."""
    small = Small(cluster, room_mib)
    where = {"type": "dir", "storage": "small", "path": str(small.folder), "content": "images"}
    await cluster.call("POST", "/storage", where | settings)
    await cluster.create(100, scsi0=f"local:{SIZE_MIB / 1024}", start=1)
    await write(cluster, 1, 0, 8)
    return small


async def test_a_migration_waits_longer_for_a_busy_storage_than_the_status_does(
    three_nodes: ThreeNodes,
) -> None:
    real, pauses = StorageStatus.of, [STATUS_DEADLINE_S + 0.2]

    def status(directory: Path) -> StorageStatus:
        time.sleep(pauses.pop() if pauses and directory.name == "busy" else 0)
        return real(directory)

    where = {"type": "dir", "storage": "busy", "path": str(three_nodes.root / "busy"), "content": "images"}
    await three_nodes.call("POST", "/storage", where)
    await three_nodes.create(100, scsi0="local:0.001")
    three_nodes.patch.setattr(StorageStatus, "of", status)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "targetstorage": "busy"})
    assert three_nodes.node_of(100) == "n2" and not pauses


async def test_every_copy_is_refused_beforehand_and_counts_only_data(three_nodes: ThreeNodes) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"
    small = await small_storage(cluster, room_mib=10)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "0"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    disk = cluster.config(100).disks["scsi0"].file
    restore = {"archive": backup["volid"], "storage": "small"}
    ways = [
        (f"{vm}/clone", {"newid": 101, "storage": "small"}),
        ("/nodes/n1/qemu", {"vmid": 102, **restore}),
        ("/nodes/n1/qemu", {"vmid": 103, "scsi0": f"small:0,import-from={disk}"}),
        (f"{vm}/move_disk", {"disk": "scsi0", "storage": "small"}),
    ]
    refused = r"not enough space: storage 'small' on node 'n.' has 10.0 MiB free, but 8.\d MiB are needed"
    for is_running in (True, False):
        migration = (f"{vm}/migrate", {**LIVE, "online": int(is_running), "targetstorage": "small"})
        for path, parameters in (*(ways[::3] if is_running else ways), migration):
            with pytest.raises(KvorumError, match=refused):
                await cluster.run("POST", path, parameters)
            assert not small.images()
        if is_running:
            await cluster.run("POST", f"{vm}/status/stop")
    small.room = 40 * MIB
    for path, parameters in ways:
        await cluster.run("POST", path, parameters)
    assert [each.read_bytes() == pattern(*[1] * 8, size_mib=SIZE_MIB) for each in small.images()] == [
        True
    ] * 4


async def test_a_restore_over_a_vm_may_use_most_of_the_reserve(three_nodes: ThreeNodes) -> None:
    cluster, small = three_nodes, await small_storage(three_nodes, room_mib=19)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "0"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    restore = {"archive": backup["volid"], "storage": "small"}
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, **restore})
    with pytest.raises(KvorumError, match="not enough space"):
        await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 102, **restore})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "force": 1, **restore})
    assert len(small.images()) == 1


@pytest.mark.parametrize("kind", ["pbs", "restic"])
async def test_a_backup_in_pieces_counts_with_those_that_have_data(
    three_nodes: ThreeNodes, tmp_path: Path, kind: str
) -> None:
    cluster, small = three_nodes, await small_storage(three_nodes, room_mib=10)
    with backup_server(tmp_path / "server") as server:
        settings = server.settings(username=USER, password=PASSWORD)
        if kind == "restic":
            create_repository(folder := tmp_path / kind)
            settings = {"type": kind, "storage": kind, "repository": str(folder), "password": RESTIC_PASSWORD}
        await cluster.call("POST", "/storage", settings)
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": kind})
        [backup] = await cluster.call("GET", f"/nodes/n1/storage/{kind}/content")
        restore = {"vmid": 101, "archive": backup["volid"], "storage": "small"}
        with pytest.raises(KvorumError, match=r"but 8.0 MiB are needed"):
            await cluster.run("POST", "/nodes/n1/qemu", {**restore, "live-restore": 1})
        small.room = 20 * MIB
        await cluster.run("POST", "/nodes/n1/qemu", restore)


async def test_a_failover_is_not_refused_for_space(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await cluster.replicate(100, "n2")
    await cluster.manage(100)
    await cluster.write(100, 7)
    await cluster.run_replication(100)
    cluster.patch.setattr(StorageStatus, "of", lambda folder: StorageStatus(total=MIB, used=MIB, avail=0))
    with pytest.raises(TaskFailed, match="not enough space"):
        await cloned(cluster, (await copies(cluster, ("replica", "n2")))[0], 101)
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n2")
    assert cluster.read(100) == 7


async def test_a_thick_target_needs_the_whole_size(three_nodes: ThreeNodes) -> None:
    await small_storage(three_nodes, room_mib=100, preallocation="falloc")
    with pytest.raises(KvorumError, match=r"but 128.0 MiB are needed"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/move_disk", {"disk": "scsi0", "storage": "small"})


async def test_a_volume_group_may_be_used_up(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    cluster.patch.setattr("fake_lvm.GROUP_BYTES", 8 * MIB)
    await cluster.add_lvm()
    await cluster.create(100, scsi0=f"local:{8 / 1024}")
    await cluster.run("POST", "/nodes/n1/qemu/100/clone", {"newid": 101, "storage": "san"})
    with pytest.raises(KvorumError, match=r"has 0.0 MiB free, but 8.0 MiB are needed; free some"):
        await cluster.run("POST", "/nodes/n1/qemu/100/clone", {"newid": 102, "storage": "san"})


async def test_a_share_that_shows_no_holes_counts_with_its_blocks(three_nodes: ThreeNodes) -> None:
    async def no_holes(source: Source) -> int:
        return 0

    await small_storage(three_nodes, room_mib=10)
    three_nodes.patch.setattr("kvorum.storage.images.operations.hole_bytes", no_holes)
    with pytest.raises(KvorumError, match=r"but 8.\d MiB are needed"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/move_disk", {"disk": "scsi0", "storage": "small"})


async def test_a_compressed_backup_is_stopped_at_the_reserve(three_nodes: ThreeNodes) -> None:
    cluster, small = three_nodes, await small_storage(three_nodes, room_mib=10)
    await write(cluster, 1, 8, 56)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "zstd"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    restore = {"vmid": 101, "archive": backup["volid"], "storage": "small", "bwlimit": 4096}
    with pytest.raises(TaskFailed, match="not enough space, so the copy was stopped: storage 'small'"):
        await cluster.run("POST", "/nodes/n1/qemu", restore)
    assert not small.images()


async def test_a_migration_is_stopped_at_the_reserve(three_nodes: ThreeNodes) -> None:
    cluster, small = three_nodes, await small_storage(three_nodes, room_mib=20)
    mirror = migration_source.mirror_disks

    async def after_more_writes(*arguments: Any) -> None:
        await write(cluster, 2, 8, 56)
        await mirror(*arguments)

    cluster.patch.setattr(migration_source, "mirror_disks", after_more_writes)
    with pytest.raises(TaskFailed, match="the copy was stopped: storage 'small' on node 'n2'"):
        await cluster.run(
            "POST", "/nodes/n1/qemu/100/migrate", {**LIVE, "targetstorage": "small", "bwlimit": 8192}
        )
    assert cluster.runs_on(100) == "n1" and not small.images()
    small.room = 70 * MIB  # fits only if the failed migration has given its share back
    cluster.patch.setattr(migration_source, "mirror_disks", mirror)
    await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {**LIVE, "targetstorage": "small"})


@pytest.mark.parametrize("format", ["qcow2", "raw"])
async def test_a_disk_that_is_larger_than_the_target_migrates_thin(
    three_nodes: ThreeNodes, format: str
) -> None:
    nodes = three_nodes
    gib = shutil.disk_usage(nodes["n2"].paths.state).free // (1 << 30) + 16  # others may free space meanwhile
    await nodes.create(100, scsi0=f"local:{gib},format={format}", start=1)
    await nodes.write(100, 7)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", LIVE)
    assert (nodes.runs_on(100), nodes.read(100)) == ("n2", 7)
    assert allocated(image(nodes, 100)) < (gib << 30) // 4096
    await nodes.run("POST", f"{nodes.vm(100)}/status/stop")
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n1"})
    assert nodes.read(100) == 7 and allocated(image(nodes, 100)) < MIB


@pytest.mark.parametrize("ending", ["resumed", "destroyed"])
async def test_a_stopped_live_restore_to_a_thin_pool(three_nodes: ThreeNodes, ending: str) -> None:
    cluster, real = three_nodes, live.mirror_to
    await cluster.add_lvm()
    await cluster.create(100, scsi0=f"local:{SIZE_MIB / 1024}", start=1)
    await write(cluster, 1, 0, 3)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "zstd"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    is_copied = asyncio.Event()

    async def stand_still(starter: Any, guest: Any, key: str, *rest: Any) -> None:
        await real(starter, guest, key, *rest)
        if not is_copied.is_set():
            await mirror.cancel_job(guest.monitor, key)
            await write(cluster, 0, 0, vmid=101)
            await write(cluster, 2, 2, 2, vmid=101)
            is_copied.set()
            await asyncio.Event().wait()

    cluster.patch.setattr(live, "mirror_to", stand_still)
    restore = {"vmid": 101, "archive": backup["volid"], "storage": "thin", "live-restore": 1}
    upid = await cluster.call("POST", "/nodes/n1/qemu", restore)
    await asyncio.wait_for(is_copied.wait(), 120)
    await cluster.call("DELETE", f"/nodes/n1/tasks/{upid}")
    await cluster["n1"].service(TaskRunner).wait(upid, 120)
    state = cluster["n1"].service(LiveRestores)._intents.directory
    assert len(list(state.iterdir())) == 2
    if ending == "destroyed":
        await cluster.run("DELETE", "/nodes/n1/qemu/101", {"skiplock": 1})
    else:
        await cluster["n1"].restart_daemon()
        async with asyncio.timeout(120):
            await reconciler.until(lambda: asyncio.to_thread(lambda: not any(state.iterdir())), every_s=0.1)
        assert image(cluster, 101).read_bytes() == pattern(0, 1, 2, 2, size_mib=SIZE_MIB)
        assert allocated(image(cluster, 101)) < 8 * MIB
    assert not any(state.iterdir())
    disks = await cluster.call("GET", "/nodes/n1/storage/thin/content")
    assert len(disks) == (ending == "resumed")


@pytest.mark.parametrize("way", ["move", "clone", "migration", "live restore"])
async def test_a_copy_to_a_thin_pool_has_the_writes_of_its_time(three_nodes: ThreeNodes, way: str) -> None:
    cluster, vm, writer = three_nodes, "/nodes/n1/qemu/100", 101 if way == "live restore" else 100
    await cluster.add_lvm()
    await cluster.create(100, scsi0=f"local:{SIZE_MIB / 1024}", start=1)
    await write(cluster, 1, 0, 3)

    def then_write(real: Any) -> Any:
        async def seed(*arguments: Any) -> None:
            await real(*arguments)
            await write(cluster, 0, 0, vmid=writer)
            await write(cluster, 2, 2, 2, vmid=writer)

        return seed

    cluster.patch.setattr(seeding, "to_devices", then_write(seeding.to_devices))
    cluster.patch.setattr(HistorySender, "send_present", then_write(HistorySender.send_present))
    if way == "move":
        await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "thin", "delete": 1})
    elif way == "clone":
        await cluster.run("POST", f"{vm}/clone", {"newid": 101, "storage": "thin"})
    elif way == "migration":
        await cluster.run("POST", f"{vm}/migrate", {**LIVE, "targetstorage": "thin"})
    else:
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "zstd"})
        [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
        restore = {"vmid": 101, "archive": backup["volid"], "storage": "thin", "live-restore": 1}
        await cluster.run("POST", "/nodes/n1/qemu", restore)
    copy = image(cluster, 101 if way in ("clone", "live restore") else 100)
    assert allocated(copy) < 8 * MIB
    assert copy.read_bytes() == pattern(0, 1, 2, 2, size_mib=SIZE_MIB)
    await cluster.run("POST", f"/nodes/{cluster.node_of(100)}/vzdump", {"vmid": 100, "storage": "local"})


async def test_a_copy_to_a_volume_group_has_its_zeroes(three_nodes: ThreeNodes) -> None:
    """The fake's new volumes are full of old data, as on a real disk."""
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"
    await cluster.add_lvm()
    await cluster.create(100, scsi0=f"local:{72 / 1024}", start=1)
    await write(cluster, 1, 1)
    await cluster.run("POST", f"{vm}/clone", {"newid": 101, "storage": "san"})
    await cluster.run("POST", f"{vm}/clone", {"newid": 102})
    await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "san", "delete": 1})
    await cluster.run("POST", f"{cluster.vm(102)}/migrate", {"target": "n2", "targetstorage": "san"})
    for vmid in (100, 101, 102):
        assert image(cluster, vmid).read_bytes() == pattern(0, 1, size_mib=72)
