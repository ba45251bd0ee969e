"""Runs guests on the fake LVM, on three nodes in one process. test_lvm.py does so on real LVM."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from fake_iscsi import LUN, MIB, TARGET, FakeTarget
from fake_lvm import FakeLvm
from three_nodes import NAMES, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.point_in_time import NbdClient
from kvorum.replication.records.config import jobs
from kvorum.storage.kinds.lvm import erasing


@pytest.fixture
async def lvm(three_nodes: ThreeNodes) -> FakeLvm:
    return await three_nodes.add_lvm()


async def test_a_guest_in_a_thin_pool_returns_to_a_restore_point_migrates_and_fails_over(
    three_nodes: ThreeNodes, lvm: FakeLvm
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="thin:0.01", start=1)
    job = {"id": "100-0", "type": "local", "target": "n2", "schedule": "2099-1-1", "points": 3}
    await cluster.call("POST", "/cluster/replication", job)
    for byte in (1, 2):
        await cluster.write(100, byte)
        await cluster.run_replication(100)
    points = await cluster.replicas()
    oldest = points[-1]["copy"]
    await cluster.clone_copy(points[-1], 101)
    assert cluster.read(101) == 1
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", {"point": oldest})
    assert cluster.read(100) == 1

    await cluster.manage(100)
    await cluster.run_replication(100)
    await cluster.write(100, 3)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": True})
    await until(lambda: cluster.runs_on(100) == "n2" and cluster.ha_state(100) == "started")
    (migration,) = await cluster.tasks("n1", "qmigrate")
    assert "only changes are sent" in migration.log and cluster.read(100) == 3, migration.log
    await until(lambda: jobs(cluster.store)["100-0"].target == "n1")
    await cluster.write(100, 4)
    await cluster.run_replication(100)
    await cluster.write(100, 5)
    await cluster["n2"].kill()
    await until(lambda: cluster.runs_on(100) == "n1")
    assert cluster.read(100) == 4


async def test_a_shared_disk_is_active_only_where_its_guest_runs(
    three_nodes: ThreeNodes, lvm: FakeLvm
) -> None:
    def holders() -> list[str]:
        return [node for node in NAMES if lvm.active(f"san.{node}")]

    cluster = three_nodes
    await cluster.create(100, scsi0="san:0.01")
    assert holders() == []
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    await cluster.write(100, 7)
    await cluster.run("PUT", f"{cluster.vm(100)}/resize", {"disk": "scsi0", "size": "+1M"})
    assert cluster.config(100).disks["scsi0"].options["size"] == "16M"
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": True})
    await until(lambda: holders() == ["n2"])
    await cluster.manage(100)
    await cluster.store.hold("lvm:san", "n2:died while it changed the group", 60)
    await cluster["n2"].kill()
    await until(lambda: cluster.runs_on(100))
    await cluster["n2"].boot()
    assert holders() == [cluster.runs_on(100)] and cluster.read(100) == 7


@pytest.mark.parametrize("count", [4, 20])
async def test_many_guests_are_created_started_and_destroyed_at_once(
    three_nodes: ThreeNodes, lvm: FakeLvm, count: int
) -> None:
    cluster, vmids = three_nodes, range(100, 100 + count)
    disks = {"scsi0": "thin:0.01", "scsi1": "san:0.01"}
    await asyncio.gather(*(cluster.create(vmid, NAMES[vmid % 2], start=1, **disks) for vmid in vmids))
    await until(lambda: all(map(cluster.runs_on, vmids)))
    assert set(lvm.files("san")) == {f"vm-{vmid}-disk-0" for vmid in vmids}
    await asyncio.gather(*(cluster.run("POST", f"{cluster.vm(vmid)}/status/stop") for vmid in vmids))
    await asyncio.gather(*(cluster.run("DELETE", cluster.vm(vmid)) for vmid in vmids))
    assert not any(map(lvm.files, ("san", "pve.n1", "pve.n2")))


async def test_a_replica_in_a_thin_pool_gets_zeroes_only_where_it_has_data(
    three_nodes: ThreeNodes, lvm: FakeLvm, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, zeroed, zero = three_nodes, list[int](), NbdClient.zero_behind

    def counted(client: NbdClient, offset: int, length: int) -> None:
        zeroed.append(length)
        zero(client, offset, length)

    monkeypatch.setattr(NbdClient, "zero_behind", counted)
    await cluster.create(100, scsi0="thin:0.03,discard=on")
    (disk,) = lvm.files("pve.n1").values()
    disk.write_bytes(disk.read_bytes())  # a device shows QEMU no holes
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    assert zeroed == []
    monitor = cluster["n1"].service(GuestManager).require_running(100).monitor
    await monitor.execute("human-monitor-command", {"command-line": 'qemu-io -d scsi0 "discard 0 32M"'})
    assert "(changes)" in (await cluster.run_replication(100)).log
    (replica,) = (file for name, file in lvm.files("pve.n2").items() if name.startswith("vm-"))
    assert zeroed == [64 << 10] and replica.read_bytes() == bytes(32 * MIB)


async def test_a_task_shows_how_far_a_new_disk_is_erased(
    three_nodes: ThreeNodes, lvm: FakeLvm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasing, "_STEP_BYTES", MIB)
    task = await three_nodes.run("POST", "/nodes/n1/qemu", {"vmid": 100, "scsi0": "san:0.039"})
    lines = [line for line in task.log.splitlines() if line.startswith("erasing")]
    assert lines == [f"erasing vm-100-disk-0: {percent} %" for percent in range(10, 101, 10)]


async def test_only_an_empty_lun_of_no_vm_gets_a_volume_group_and_then_no_vm_gets_the_lun(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    cluster, target = three_nodes, FakeTarget(tmp_path, three_nodes.patch)
    lvm = FakeLvm(tmp_path / "lvm", cluster.patch)
    iscsi = {"storage": "san", "type": "iscsi", "portal": "192.0.2.10", "target": TARGET}
    await cluster.call("POST", "/storage", iscsi)
    group = {"storage": "vms", "type": "lvm", "vgname": "vms", "base": LUN, "shared": 1}

    async def refused(words: str, **changes: str) -> None:
        with pytest.raises(KvorumError, match=words):
            await cluster.call("POST", "/storage", group | changes)
        assert "vgcreate" not in lvm.commands

    await refused("is not a LUN", base="local:100/vm-100-disk-0.raw")
    await refused("has no such LUN", base=LUN[:-1])
    await cluster.create(100, scsi0=LUN)
    await refused("can't hold storage 'vms', because .*VM 100")
    await cluster.run("DELETE", cluster.vm(100))
    for content in (b"x" + bytes(9 * MIB), bytes(9 * MIB) + b"x"):
        target.disk.write_bytes(content)
        await refused("holds data, but no volume group 'vms'")
    target.disk.write_bytes(bytes(9 * MIB))
    for _ in range(2):  # the second time, the group exists
        await cluster.call("POST", "/storage", group)
        for name in (LUN, LUN.replace("0.0.1", "0.0.2") + ",shared=1"):
            with pytest.raises(KvorumError, match="holds the storage 'vms'"):
                await cluster.create(100, scsi0=name)
        await cluster.call("DELETE", "/storage/vms")
    assert lvm.commands.count("vgcreate") == 1


async def test_a_shared_group_is_not_added_again_without_its_lock(
    three_nodes: ThreeNodes, lvm: FakeLvm
) -> None:
    for kind in ({"type": "lvm"}, {"type": "lvmthin", "thinpool": "data"}):
        with pytest.raises(KvorumError, match="storage 'san' shares the volume group"):
            await three_nodes.call("POST", "/storage", {"storage": "again", "vgname": "san", **kind})
