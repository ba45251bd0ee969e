"""Tests VMs that have an iSCSI LUN as their disk, on three nodes in one process with a fake target."""

from __future__ import annotations

from pathlib import Path

import pytest
from fake_iscsi import LUN, MIB, TARGET, FakeTarget
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu import block_nodes


@pytest.fixture
async def target(three_nodes: ThreeNodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeTarget:
    fake = FakeTarget(tmp_path, monkeypatch)
    settings = {"storage": "san", "type": "iscsi", "portal": "192.0.2.10", "target": TARGET}
    await three_nodes.call("POST", "/storage", settings)
    await three_nodes.create(100, scsi0=LUN)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await three_nodes.write(100, 7)
    return fake


async def test_a_lun_migrates_is_backed_up_and_fails_over(
    three_nodes: ThreeNodes, target: FakeTarget
) -> None:
    found = await three_nodes.call("GET", "/nodes/n1/scan/iscsi", {"portal": "192.0.2.10"})
    assert found == [{"target": TARGET, "portal": "192.0.2.10:3260"}]
    await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": True})
    await three_nodes.run("POST", "/nodes/n2/vzdump", {"vmid": 100, "storage": "shared"})
    (backup,) = await three_nodes.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    restore = {"vmid": 101, "archive": backup["volid"]}
    with pytest.raises(KvorumError, match="can't create disks"):
        await three_nodes.run("POST", "/nodes/n1/qemu", restore)
    await three_nodes.run("POST", "/nodes/n1/qemu", {**restore, "storage": "local"})
    assert three_nodes.read(101) == 7
    await three_nodes.manage(100)
    await three_nodes["n2"].kill()
    await until(lambda: three_nodes.runs_on(100) in ("n1", "n3"))
    await three_nodes.write(100, 8)
    assert max(target.disk.read_bytes()) == 8


async def test_a_lun_is_moved_away_and_never_freed(three_nodes: ThreeNodes, target: FakeTarget) -> None:
    move = {"disk": "scsi0", "storage": "local", "delete": True}
    assert "keeps its data" in (await three_nodes.run("POST", "/nodes/n1/qemu/100/move_disk", move)).log
    assert three_nodes.read(100) == 7
    await three_nodes.create(101, scsi0=LUN)
    await three_nodes.run("DELETE", "/nodes/n1/qemu/101", {"destroy-unreferenced-disks": True})
    assert max(target.disk.read_bytes()) == 7


async def test_a_second_vm_gets_a_lun_only_knowingly(three_nodes: ThreeNodes, target: FakeTarget) -> None:
    with pytest.raises(KvorumError, match="VM 100 has the LUN"):
        await three_nodes.create(101, "n2", scsi0=LUN)
    await three_nodes.create(101, "n2")
    with pytest.raises(KvorumError, match="VM 100 has the LUN"):
        await three_nodes.call("PUT", "/nodes/n2/qemu/101/config", {"scsi1": LUN})
    await three_nodes.call("PUT", "/nodes/n2/qemu/101/config", {"scsi1": f"{LUN},shared=1"})
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/stop")
    with pytest.raises(KvorumError, match="VM 101 has the LUN"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")


async def test_a_running_vm_learns_that_its_lun_has_grown(
    three_nodes: ThreeNodes, target: FakeTarget
) -> None:
    target.resize(8 * MIB)
    await three_nodes.run("PUT", "/nodes/n1/qemu/100/resize", {"disk": "scsi0", "size": "+0"})
    guest = three_nodes["n1"].service(GuestManager).running(100)
    assert await block_nodes.size(guest.monitor, "scsi0") == 8 * MIB
    assert three_nodes.config(100).disks["scsi0"].size_bytes == 8 * MIB
