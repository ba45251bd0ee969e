"""Tests that a request is refused before its task begins, if that can be known."""

from __future__ import annotations

import pytest
from stories.test_dependents import DISK, VM
from three_nodes import TaskFailed, ThreeNodes

from kvorum.core import node_memory
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.ids import VolumeId
from kvorum.storage import Storages
from kvorum.storage.model import StorageStatus

FULL = StorageStatus(total=1 << 30, used=1 << 30, avail=0)
CREATE = "/nodes/n1/qemu"


async def test_a_copy_that_does_not_fit_begins_no_task(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=DISK)
    await nodes.create(110, scsi0=DISK)
    await nodes.run("POST", f"{CREATE}/110/template")
    await nodes.run("POST", f"{CREATE}/110/clone", {"newid": 111})
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    (backup,) = await nodes.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    disk = nodes.config(100).disks["scsi0"].file
    nodes.patch.setattr(StorageStatus, "of", lambda folder: FULL)
    for path, parameters in (
        (f"{VM}/clone", {"newid": 101}),
        (f"{VM}/move_disk", {"disk": "scsi0", "storage": "shared"}),
        (f"{CREATE}/111/template", {}),
        (CREATE, {"vmid": 101, "archive": backup["volid"]}),
        (CREATE, {"vmid": 101, "scsi0": f"local:0,import-from={disk}"}),
    ):
        with pytest.raises(KvorumError, match="not enough space"):
            await nodes.call("POST", path, parameters)
    await nodes.run("POST", f"{CREATE}/110/clone", {"newid": 112})  # a linked clone copies nothing


async def test_a_disk_that_must_keep_its_name_begins_no_task(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=DISK)
    await nodes.create(101)
    volume = VolumeId.parse(nodes.config(100).disks["scsi0"].file)
    with nodes["n1"].service(Storages).volumes.claiming("a copy", lambda: [str(volume)]):
        for path, parameters in (("template", {}), ("move_disk", {"disk": "scsi0", "target-vmid": 101})):
            with pytest.raises(KvorumError, match="can't be renamed"):
                await nodes.call("POST", f"{VM}/{path}", parameters)


async def test_a_reader_that_may_make_way_does_not_keep_a_task_from_beginning(
    three_nodes: ThreeNodes,
) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=DISK)
    await nodes.create(101)
    volume = VolumeId.parse(nodes.config(100).disks["scsi0"].file)
    async with nodes["n1"].service(Storages).volumes.open(volume, "a reader", None):
        for path, parameters in (("template", {}), ("move_disk", {"disk": "scsi0", "target-vmid": 101})):
            with pytest.raises(TaskFailed, match="a reader has it open"):  # this one stays
                await nodes.run("POST", f"{VM}/{path}", parameters)
    assert nodes.config(100).disks["scsi0"].file == str(volume) and not nodes.config(100).template


async def test_a_new_vm_with_impossible_memory_begins_no_task(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    nodes.patch.setattr(node_memory, "could_give", lambda size: size < 1 << 36)
    for values, name in (
        ({"memory": 409600, "kvorum-must-fit": 1}, "memory"),
        ({"memory": 512, "balloon": 1024, "kvorum-must-fit": 1}, "balloon"),
    ):
        with pytest.raises(ParameterError) as refusal:
            await nodes.call("POST", CREATE, {"vmid": 100, **values})
        assert refusal.value.causes[name]["code"] in ("memory-exceeds-node", "minimum-above-memory")
    await nodes.run("POST", CREATE, {"vmid": 100, "memory": 409600})  # it may be meant for a larger node


@pytest.mark.xfail(strict=True, reason="only the task asks the target node for its space")
async def test_a_migration_that_does_not_fit_begins_no_task(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=DISK)
    nodes.patch.setattr(StorageStatus, "of", lambda folder: FULL)
    with pytest.raises(KvorumError, match="not enough space"):
        await nodes.call("POST", f"{VM}/migrate", {"target": "n2"})


@pytest.mark.parametrize("start", [0, 1])
async def test_a_snapshot_of_a_guest_that_lacks_a_disk_changes_nothing(
    three_nodes: ThreeNodes, start: int
) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=DISK, scsi1=DISK, start=start)
    before = nodes.config(100).settings
    image = nodes.image("n1", nodes.config(100).disks["scsi1"].volume)
    image.rename(away := nodes.root / "away")
    with pytest.raises(KvorumError, match="does not exist"):
        await nodes.run("POST", f"{VM}/snapshot", {"snapname": "one"})
    assert nodes.config(100).settings == before
    away.rename(image)
    await nodes.run("POST", f"{VM}/snapshot", {"snapname": "one"})
