"""Runs the operations on guests with a kind of storage whose disks exist only while they are open."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from permits import ANYTHING
from three_nodes import ThreeNodes, until
from vanishing_kind import VanishingStorage

from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.disk_move.move import Mover
from kvorum.guests.operations.migration.source import Migration
from kvorum.guests.operations.snapshots import memory
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageError, Storages, opened
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

SIZE = 1 / 1024
"""1 MiB, in GiB."""


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch, three_nodes: ThreeNodes) -> AsyncIterator[ThreeNodes]:
    """Adds the storages ``thin`` (local) and ``lun`` (shared). After the test, no volume may stay open."""
    monkeypatch.setitem(KINDS, "vanishing", VanishingStorage)
    text = three_nodes.store.read("storage.cfg").text
    lun = f"vanishing: lun\n\tpool {three_nodes.root}/lun\n\tshared 1\n"
    await three_nodes.store.write("storage.cfg", f"{text}\nvanishing: thin\n\tpool thin\n\n{lun}")
    yield three_nodes
    for vmid in map(int, three_nodes.store.guests()):
        if three_nodes.runs_on(vmid):
            await power(three_nodes, vmid, "stop")
    await until(lambda: not active(three_nodes))
    assert not [
        use for node in three_nodes.nodes.values() for use in node.service(Storages).volumes.opened.all()
    ]


def active(cluster: ThreeNodes) -> set[str]:
    """Returns the active volumes of all nodes, as ``NODE STORAGE:NAME``."""
    return {
        f"{name} {path.parent.name}:{path.name}"
        for name, node in cluster.nodes.items()
        for path in node.paths.state.glob("dev/*/*")
    }


async def power(cluster: ThreeNodes, vmid: int, action: str, **options: object) -> None:
    await cluster.run("POST", f"{cluster.vm(vmid)}/status/{action}", options)


async def written(cluster: ThreeNodes, storage: str = "thin", **settings: object) -> None:
    """Creates and starts VM 100, which writes the byte 7 to its disk."""
    await cluster.create(100, scsi0=f"{storage}:{SIZE}", start=1, **settings)
    await cluster.write(100, 7)


async def read(cluster: ThreeNodes, vmid: int, key: str = "scsi0") -> int:
    storages = cluster[cluster.node_of(vmid)].service(Storages)
    async with storages.volumes.open(cluster.config(vmid).disks[key].volume, "a test") as disk:
        return disk.path.read_bytes()[64 << 10]


async def test_a_guest_has_exactly_its_drives_open_while_it_runs(cluster: ThreeNodes) -> None:
    await cluster.create(100, scsi0=f"thin:{SIZE}", ide2="thin:cloudinit", scsihw="virtio-scsi-pci")
    assert not active(cluster)
    await power(cluster, 100, "start")
    drives = {"n1 thin:vm-100-disk-0", "n1 thin:vm-100-cloudinit"}
    assert active(cluster) == drives
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi1": f"thin:{SIZE}"})
    assert active(cluster) == drives | {"n1 thin:vm-100-disk-1"}
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "scsi1"})
    assert active(cluster) == drives
    await power(cluster, 100, "stop")
    assert not active(cluster)


async def test_a_failed_start_closes_the_disks(cluster: ThreeNodes) -> None:
    await cluster.create(100, scsi0=f"thin:{SIZE}", args="-no-such-option")
    assert not (await cluster.wait(await cluster.call("POST", f"{cluster.vm(100)}/status/start"))).succeeded
    assert not active(cluster)


async def test_a_crashed_guest_closes_its_disks(cluster: ThreeNodes) -> None:
    await written(cluster)
    os.kill(cluster["n1"].service(GuestManager).require_running(100).process.pid, signal.SIGKILL)
    await until(lambda: not active(cluster))


@pytest.mark.parametrize("running", [True, False])
@pytest.mark.parametrize("error", [StorageError("a fault"), asyncio.CancelledError()], ids=repr)
async def test_a_move_and_a_migration_that_fail_close_and_remove_their_copies(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch, error: BaseException, running: bool
) -> None:
    await cluster.create(100, scsi0=f"thin:{SIZE}", start=int(running))
    for owner, step in ((Mover, "_commit"), (Migration, "_send"), (Migration, "_copy")):
        monkeypatch.setattr(owner, step, AsyncMock(side_effect=error))
    for action, parameters in {
        "move_disk": {"disk": "scsi0", "storage": "lun", "delete": 1},
        "migrate": {"target": "n2", "online": int(running), "with-local-disks": 1},
    }.items():
        task = await cluster.wait(await cluster.call("POST", f"{cluster.vm(100)}/{action}", parameters))
        assert not task.succeeded
        await until(lambda: active(cluster) == ({"n1 thin:vm-100-disk-0"} if running else set()))
    await until(lambda: not list(cluster["n2"].paths.state.glob("thin/*")))
    assert not await cluster.call("GET", "/nodes/n1/storage/lun/content")
    assert len(await cluster.call("GET", "/nodes/n1/storage/thin/content")) == 1


async def test_a_live_restore_keeps_the_new_disk_open(cluster: ThreeNodes) -> None:
    await written(cluster)
    await power(cluster, 100, "stop")
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"], "live-restore": 1})
    assert await read(cluster, 101) == 7 and active(cluster) == {"n1 thin:vm-101-disk-0"}


async def test_a_restarted_daemon_counts_the_disks_again_and_deactivates_the_rest(
    cluster: ThreeNodes,
) -> None:
    await written(cluster)
    kind = cluster["n1"].service(Storages).get("thin")
    await kind.activate_volume(await kind.allocate(101, 1 << 20))  # as if the daemon had died during a copy
    await cluster["n1"].restart_daemon()
    assert await read(cluster, 100) == 7  # this opens and closes the disk
    assert active(cluster) == {"n1 thin:vm-100-disk-0"}
    with pytest.raises(StorageError, match="the running VM 100 has it open"):
        await (
            cluster["n1"]
            .service(Storages)
            .volumes.remove(VolumeId("thin", "vm-100-disk-0"), ANYTHING, insist=True)
        )


@pytest.mark.parametrize("running", [True, False])
async def test_clone_move_back_up_restore_and_migrate(cluster: ThreeNodes, running: bool) -> None:
    await written(cluster)
    if not running:
        await power(cluster, 100, "stop")

    def only(name: str) -> bool:
        return active(cluster) == ({name} if running else set())

    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101, "full": 1})
    assert await read(cluster, 101) == 7 and only("n1 thin:vm-100-disk-0")

    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 102, "archive": backup["volid"]})
    assert await read(cluster, 102) == 7 and only("n1 thin:vm-100-disk-0")

    migration = {"target": "n2", "online": int(running), "with-local-disks": 1}
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", migration)
    await until(lambda: only("n2 thin:vm-100-disk-0"))
    assert await read(cluster, 100) == 7

    await cluster.run(
        "POST", f"{cluster.vm(100)}/move_disk", {"disk": "scsi0", "storage": "lun", "delete": 1}
    )
    assert await read(cluster, 100) == 7 and only("n2 lun:vm-100-disk-0")
    assert not await cluster.call("GET", "/nodes/n2/storage/thin/content")


async def test_a_live_migration_has_a_shared_disk_open_on_both_nodes(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await written(cluster, "lun")
    at_commit, commit = [], Migration._commit

    async def noting(self: Migration) -> None:
        at_commit.append(active(cluster))
        await commit(self)

    monkeypatch.setattr(Migration, "_commit", noting)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": 1})
    assert at_commit == [{"n1 lun:vm-100-disk-0", "n2 lun:vm-100-disk-0"}]
    await until(lambda: active(cluster) == {"n2 lun:vm-100-disk-0"})


async def test_replicate_and_migrate_to_the_replica(cluster: ThreeNodes) -> None:
    await written(cluster)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    await power(cluster, 100, "stop")
    await cluster.run_replication(100)
    await cluster["n2"].service(Receiver).end("100-0")  # instead of waiting until the replica is closed
    assert not active(cluster)
    name = cluster.config(100).disks["scsi0"].file
    task = await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    assert "only changes are sent" in task.log
    assert cluster.config(100).disks["scsi0"].file == name and await read(cluster, 100) == 8
    for node in ("n1", "n2"):
        await cluster[node].restart_daemon()  # ends the job's run in the other direction


async def test_hibernate_and_snapshot_with_memory(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Saving real memory needs QEMU 9, so stand-ins write and read the memory's volume."""
    loaded = []

    async def save(self: memory.MemorySaver, path: Path) -> None:
        await self._monitor.execute("stop")
        with path.open("r+b") as file:
            file.write(b"memory")

    async def load(monitor: object, path: Path, *_: object) -> None:
        with path.open("rb") as file:
            loaded.append(file.read(6))

    monkeypatch.setattr(memory.MemorySaver, "save_until_paused", save)
    monkeypatch.setattr(memory.MemorySaver, "finish", AsyncMock())
    monkeypatch.setattr(memory, "load", load)
    await written(cluster)
    vm, drives = cluster.vm(100), {"n1 thin:vm-100-disk-0"}
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one", "vmstate": 1})
    assert active(cluster) == drives
    await power(cluster, 100, "suspend", todisk=1)
    assert not active(cluster)
    await power(cluster, 100, "start")
    assert cluster["n1"].service(GuestManager).running(100) and active(cluster) == drives
    await cluster.run("POST", f"{vm}/snapshot/one/rollback")
    assert loaded == [b"memory"] * 2 and active(cluster) == drives


async def test_snapshot_resize_and_import(cluster: ThreeNodes) -> None:
    await written(cluster)
    vm = cluster.vm(100)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one"})
    await cluster.write(100, 8)
    await cluster.run("POST", f"{vm}/snapshot/one/rollback")
    assert await read(cluster, 100) == 7 and not active(cluster)
    await cluster.run("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "2M"})
    await cluster.create(101, scsi0="lun:0,import-from=thin:vm-100-disk-0,format=raw")
    assert await read(cluster, 101) == 7 and cluster.config(101).disks["scsi0"].size_bytes == 2 << 20


async def test_an_activation_that_hangs_ends_in_a_sentence_and_is_undone(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    storages, activate = cluster["n1"].service(Storages), VanishingStorage.activate_volume
    volume = await storages.get("thin").allocate(100, 1 << 20)

    async def hanging(self: VanishingStorage, volume: VolumeId) -> None:
        await activate(self, volume)
        await asyncio.Event().wait()

    monkeypatch.setattr(VanishingStorage, "activate_volume", hanging)
    monkeypatch.setattr(opened, "DEADLINE_S", 0.01)
    with pytest.raises(StorageError, match="did not answer within"):
        async with storages.volumes.open(volume, "a test"):
            pytest.fail("the volume was opened")


async def test_a_busy_zfs_pool_gets_the_time_of_a_zfs_command_to_open_a_volume(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def slow(*arguments: object) -> None:
        await asyncio.sleep(0.05)

    monkeypatch.setattr(ZfsPoolStorage, "activate", slow)
    monkeypatch.setattr(ZfsPoolStorage, "activate_volume", slow)
    monkeypatch.setattr(opened, "DEADLINE_S", 0.01)
    kind = ZfsPoolStorage(entry_of("zfspool", "zp", {"pool": "tank"}))
    async with opened.OpenVolumes(lambda volume: "").using(
        kind, VolumeId("zp", "vm-100-disk-0"), "a backup"
    ) as volume:
        assert "vm-100-disk-0" in volume.path.parts
