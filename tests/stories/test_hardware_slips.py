"""Tests that a move, a detachment, a wrong size or a reboot takes nothing from a VM unasked."""

from __future__ import annotations

import fake_subvolumes
import pytest
from stories.test_dependents import DISK, ISO, VM, add_iso
from three_nodes import TaskFailed, ThreeNodes

from kvorum.api.declaration import Identity
from kvorum.core import node_memory
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.storage.model import Capabilities
from kvorum.store import Edit

DIRECTORY = Capabilities(False, ("raw", "qcow2"), frozenset({"qcow2"}), copied_snapshots=frozenset({"raw"}))
BTRFS = Capabilities(False, ("raw", "qcow2"), frozenset({"raw"}))
ZFS = Capabilities(False, ("raw",), frozenset({"raw"}))
LVM = Capabilities(False, ("raw",))


@pytest.mark.parametrize(
    ("source", "old", "target", "new"),
    [
        (DIRECTORY, "qcow2", BTRFS, "raw"),
        (ZFS, "raw", DIRECTORY, "qcow2"),
        (DIRECTORY, "qcow2", LVM, "raw"),
        (DIRECTORY, "raw", DIRECTORY, "raw"),
        (BTRFS, "qcow2", BTRFS, "qcow2"),
    ],
)
def test_a_moved_disk_keeps_its_snapshots_and_else_its_format(
    source: Capabilities, old: str, target: Capabilities, new: str
) -> None:
    assert target.format_of_copy(old, source) == new
    assert DIRECTORY.format_of_copy("raw", ZFS, small=True) == "raw"


async def test_a_qcow2_disk_keeps_its_snapshots_on_each_way_to_btrfs(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    fake_subvolumes.install(nodes.patch)
    btrfs = f"\nbtrfs: fast\n\tpath {nodes.root}/NODE/state/fast\n\tcontent images\n"
    await nodes.store.write("storage.cfg", Edit(nodes.store).text("storage.cfg") + btrfs)
    await nodes.create(100, scsi0=DISK)
    await nodes.create(103, scsi0=DISK)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    (backup,) = await nodes.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await nodes.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"], "storage": "fast"})
    await nodes.run("POST", f"{VM}/clone", {"newid": 102, "storage": "fast"})
    await nodes.run("POST", "/nodes/n1/qemu/103/migrate", {"target": "n2", "targetstorage": "fast"})
    await nodes.run("POST", f"{VM}/move_disk", {"disk": "scsi0", "storage": "fast"})
    for vmid in range(100, 104):
        assert nodes.config(vmid).disks["scsi0"].file.startswith("fast:")
        await nodes.run("POST", f"{nodes.vm(vmid)}/snapshot", {"snapname": "first"})


async def test_a_detached_disk_remembers_its_options_while_it_is_unused(three_nodes: ThreeNodes) -> None:
    nodes, path = three_nodes, "/kvorum/guests/100/detached-disks"
    await nodes.create(100, scsi3=f"{DISK},backup=0,ssd=1")
    disk = nodes.config(100).disks["scsi3"]
    await nodes.call("PUT", f"{VM}/config", {"delete": "scsi3"})
    assert nodes.config(100).settings["unused0"] == disk.file
    former = (await nodes.call("GET", path))["unused0"]
    assert former["key"] == "scsi3" and former["options"].items() >= {("backup", "0"), ("ssd", "1")}
    assert "size" not in former["options"]
    with pytest.raises(KvorumError, match="because VM 100 has it as unused0"):  # before any task
        await nodes.call("DELETE", f"/nodes/n1/storage/local/content/{disk.file}")
    await nodes.call("PUT", f"{VM}/config", {"delete": "unused0"})
    assert await nodes.call("GET", path) == {} and nodes.store.read("detached-disks/100") is None


async def test_impossible_sizes_are_refused_or_warned_of(three_nodes: ThreeNodes) -> None:
    nodes, fit, warnings = three_nodes, {"kvorum-must-fit": 1}, list[str]()
    nodes.patch.setattr(node_memory, "could_give", lambda size: size < 1 << 36)
    await nodes.create(100, scsi0=DISK, memory=32)
    before = nodes.config(100).settings
    for path, values, text in (
        ("resize", {"disk": "scsi0", "size": "+1000T", **fit}, "the whole storage 'local' has only"),
        ("config", {"memory": 409600, **fit}, "can't start with 400"),
        ("config", {"memory": 512, "balloon": 1024}, "the minimum of 1024 MiB is more than"),
    ):
        with pytest.raises(ParameterError) as refusal:
            await nodes.call("PUT", f"{VM}/{path}", values)
        assert text in str(refusal.value.errors)
    assert nodes.config(100).settings == before
    await nodes.run("PUT", f"{VM}/resize", {"disk": "scsi0", "size": "+1M", **fit})
    await nodes.answer(Identity("root@pam"), "PUT", f"{VM}/config", {"memory": 409600}, warnings=warnings)
    assert "can't start with 400" in warnings[0]


async def test_a_reboot_that_could_not_start_the_vm_again_leaves_it_running(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    nodes.patch.setattr(node_memory, "could_give", lambda size: size < 1 << 36)
    await add_iso(nodes)
    await nodes.create(100, ide2=f"{ISO},media=cdrom")
    await nodes.run("POST", f"{VM}/status/start")
    await nodes.call("PUT", f"{VM}/config", {"memory": 409600})
    with pytest.raises(KvorumError, match="keeps running, because it could not start with 400"):
        await nodes.call("POST", f"{VM}/status/reboot")
    await nodes.call("PUT", f"{VM}/config", {"revert": "memory"})
    await nodes.run("DELETE", f"/nodes/n1/storage/local/content/{ISO}")
    with pytest.raises(TaskFailed, match="keeps running, because it could not start without the missing"):
        await nodes.run("POST", f"{VM}/status/reboot")
    assert nodes.runs_on(100) == "n1"
