"""Tests replicated snapshots where disks are detached, moved or resized, and where a run fails."""

from __future__ import annotations

import pytest
from snapshot_histories import BLOCK, MIB, Guest, add_kinds, tool
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.registry import config_path
from kvorum.replication.copies.point_snapshots import UNDO_NOTE
from kvorum.replication.records import carried
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    three_nodes.patch.setattr("kvorum.replication.jobs.following.QUIET_S", 3600)
    return three_nodes


async def fail_a_run(cluster: ThreeNodes, monkeypatch, method: str) -> None:
    async def failing(*arguments, **options):
        raise KvorumError("interrupted")

    with monkeypatch.context() as patch, pytest.raises(TaskFailed, match="interrupted"):
        patch.setattr(Replicas, method, failing)
        await cluster.run_replication(100)


async def test_memory_on_a_storage_that_the_target_lacks_does_not_stop_the_job(cluster: ThreeNodes):
    folder = cluster.root / "only/images/100"
    folder.mkdir(parents=True)
    entry = f"dir: only\n\tpath {cluster.root}/only\n\tcontent images\n\tnodes n1\n"
    await cluster.store.write("storage.cfg", f"{cluster.store.read('storage.cfg').text}\n{entry}")
    guest = await Guest(cluster).create("local")
    await cluster.replicate(100, "n2")
    await guest.snapshot("one")
    (folder / "vm-100-state-one.raw").write_bytes(b"m" * MIB)
    config = cluster.config(100)
    settings = {**tree.snapshot(config, "one").settings, "vmstate": "only:100/vm-100-state-one.raw"}
    await cluster.store.write(
        config_path("n1", 100), config.document.with_section("one", settings, "").render()
    )
    assert "WARN: snapshot 'one' is not replicated" in (await cluster.run_replication(100)).log
    assert len(cluster["n2"].images()) == 1


async def test_a_detached_tpm_is_raw_in_its_snapshot(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", tpmstate0="local:1,version=v2.0")
    await guest.snapshot("one")
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "tpmstate0"})
    await cluster.run_replication(100)
    await guest.fail_over("n2")
    await guest.roll_back("one")
    assert cluster.config(100).disks["tpmstate0"].file.endswith(".raw")


async def test_a_read_only_disk_is_there_after_a_rollback(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", scsi1=f"local:{1 / 256},format=raw,ro=1")
    await guest.snapshot("one")
    await cluster.replicate(100, "n2")
    assert "snapshot" not in (await guest.fail_over("n2")).log
    await guest.roll_back("one")
    await guest.run("POST", "status/start")
    assert cluster.runs_on(100) == "n2"


async def test_a_zfs_failover_after_an_interrupted_run_compares_no_whole_disk(
    cluster: ThreeNodes, monkeypatch
):
    guest = await Guest(await add_kinds(cluster)).create("tank")
    await cluster.replicate(100, "n2")
    await guest.write(1, 1)
    await guest.snapshot("one")
    await fail_a_run(cluster, monkeypatch, "complete")
    copy_back, calls = StorageVolumes._copy_back, []

    async def counting(*arguments):
        calls.append(arguments[1:])
        await copy_back(*arguments)

    monkeypatch.setattr(StorageVolumes, "_copy_back", counting)
    await guest.fail_over("n2")
    assert not calls
    guest.present, guest.snapshots = bytearray(4 * MIB), {}
    await guest.check()


async def test_a_disk_that_has_moved_from_zfs_keeps_its_sizes(cluster: ThreeNodes):
    guest = await Guest(await add_kinds(cluster)).create("tank")
    await cluster.replicate(100, "n2")
    await guest.run("POST", "move_disk", disk="scsi0", storage="local", format="qcow2", delete=1)
    await guest.write(1, 1)
    await guest.snapshot("small")
    await guest.grow()
    await guest.write(2, 100)
    await guest.snapshot("large")
    await guest.roll_back("small")
    await cluster.run_replication(100)
    await guest.fail_over("n2")
    volume = cluster.config(100).disks["scsi0"].volume
    assert await cluster["n2"].service(Storages).of(volume).size(volume) == len(guest.present)
    await guest.check()


async def test_a_disk_move_and_a_failed_run_lose_no_replicated_snapshot(cluster: ThreeNodes, monkeypatch):
    guest = await Guest(await add_kinds(cluster)).create("local")
    await guest.write(1, 1)
    await guest.snapshot("one")
    await cluster.replicate(100, "n2")
    await guest.run("POST", "move_disk", disk="scsi0", storage="fast", format="raw")
    await fail_a_run(cluster, monkeypatch, "complete")
    await guest.fail_over("n2")
    assert "one" in tree.snapshots(cluster.config(100))


async def test_a_rollback_to_a_detached_disk_and_a_failed_run_lose_no_snapshot(
    cluster: ThreeNodes, monkeypatch
):
    guest = await Guest(cluster).create("local", scsi1=f"local:{1 / 256},format=qcow2")
    await guest.snapshot("one")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "scsi1"})
    await cluster.replicate(100, "n2")
    await cluster.call(
        "PUT", f"{cluster.vm(100)}/config", {"scsi1": cluster.config(100).unused["unused0"].file}
    )
    await fail_a_run(cluster, monkeypatch, "change")
    assert (
        "one"
        in carried.holding(
            cluster.config(100), (), cluster["n2"].service(Receiver).replicas.read("100-0")
        ).names
    )
    await cluster.run_replication(100)
    await until(lambda: len(cluster["n2"].images()) == 2)


async def test_a_migration_to_the_replica_with_an_unused_disk_and_back(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", scsi1=f"local:{1 / 256},format=qcow2", start=1)
    await cluster.write(100, 5, "scsi1")
    await guest.run("POST", "status/stop")
    await guest.snapshot("one")
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "scsi1"})
    await guest.migrate("n2")
    await guest.arrived()
    await cluster.run_replication(100)
    assert len(cluster["n2"].images()) == 2 and len(cluster["n1"].images()) == 2
    await guest.fail_over("n1")
    await guest.roll_back("one")
    assert cluster.read(100, "scsi1") == 5


async def test_a_forgotten_size_leaves_no_old_data_behind_a_smaller_snapshot(
    cluster: ThreeNodes, monkeypatch
):
    guest = await Guest(cluster).create("local")
    await guest.snapshot("small")
    await guest.grow()
    await guest.write(2, 100)
    await cluster.replicate(100, "n2")
    point = cluster["n2"].service(Receiver).replicas.read("100-0").newest.id
    begin, calls = Replicas.begin, []

    async def failing(*arguments):  # the run after the rollback does not reach the target
        calls.append(None)
        if len(calls) == 2:
            raise KvorumError("unreachable")
        return await begin(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Replicas, "begin", failing)
        task = await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", {"point": point})
        assert "could not be replicated" in task.log
    await guest.roll_back("small")
    await guest.snapshot("new")
    await guest.grow()
    await cluster.run_replication(100)
    await guest.fail_over("n2")
    image, copy = cluster.image("n2", cluster.config(100).disks["scsi0"].volume), cluster.root / "raw"
    await tool("qemu-img", "convert", "-O", "raw", image, copy)
    assert (copy.stat().st_size, copy.read_bytes()[100 * BLOCK]) == (8 * MIB, 0)
    snapshots = tree.snapshots(cluster.config(100)).values()
    (undo,) = (each.name for each in snapshots if each.description.strip() == UNDO_NOTE)
    await guest.run("DELETE", f"snapshot/{undo}")
    await guest.check()
