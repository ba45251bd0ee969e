"""Tests that pending changes move with their guest and keep referring to existing volumes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import World
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.references import own_volumes, renamed
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.disk_move.move import DiskMoveOptions, Mover
from kvorum.guests.operations.vm.change import Changes

pytestmark = needs_qemu
MIB = 1 << 20
MAIN = "memory: 32\nscsihw: virtio-scsi-single\nserial0: socket\nvga: none\n"


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    """Two nodes, each with its own storage ``local``."""
    world = World(tmp_path, await guests_world.qemu_facts())
    yield world
    await world.close()


async def write(world: World, pending_text: str, *, runs: bool) -> VolumeId:
    """Create VM 100 with one disk and the pending changes ``pending_text``. Returns the disk's volume.

    The word ``DISK`` in ``pending_text`` is replaced with this volume.
    """
    node = world.nodes["n1"]
    volume = await node.storages.get("local").allocate(100, 8 * MIB, "qcow2")
    text = f"{MAIN}scsi0: {volume},size=8M\n"
    await world.shared.write("nodes/n1/qemu-server/100.conf", text)
    if runs:
        await node.manager.start(100)
    text += f"\n[PENDING]\n{pending_text.replace('DISK', str(volume))}\n"
    await world.shared.write("nodes/n1/qemu-server/100.conf", text)
    return volume


def config(world: World, node: str = "n1") -> VmConfig:
    current: VmConfig = world.nodes[node].manager.registry.config(100)
    return current


def files(world: World, node: str) -> set[str]:
    root = world.nodes[node].storages.get("local")
    return {volume.volid for volume in root.list_blocking()}


@pytest.mark.parametrize("runs", [False, True])
@pytest.mark.parametrize("pending_text", ["a new disk", "a cloud-init drive", "an option", "a removal"])
async def test_pending_changes_migrate_to_another_node(world: World, pending_text: str, runs: bool) -> None:
    source_storage = world.nodes["n1"].storages.get("local")
    new = str(await source_storage.allocate(100, 4 * MIB, "raw", "vm-100-disk-7.raw"))
    line = {
        "a new disk": f"sata1: {new},size=4M",
        "a cloud-init drive": "ide2: local:100/vm-100-cloudinit.qcow2,media=cdrom",
        "an option": "scsi0: DISK,discard=on,size=8M",
        "a removal": "delete: scsi0",
    }[pending_text]
    if "new disk" not in pending_text:
        await source_storage.free(VolumeId.parse(new), ANYTHING)
    await write(world, line, runs=runs)
    if "cloud" in pending_text:
        await (
            world.nodes["n1"].storages.get("local").allocate(100, 4 * MIB, "qcow2", "vm-100-cloudinit.qcow2")
        )
        assert len(files(world, "n1")) == 2
        # A file with the same name at the target does not change the drive's name.
        namesake = world.nodes["n2"].storages.get("local").root / "images/100/vm-100-cloudinit.qcow2"
        namesake.parent.mkdir(parents=True)
        namesake.touch()
    await world.migration(with_local_disks=True).run()
    assert files(world, "n1") == set(), "nothing stays behind"
    migrated = config(world, "n2")
    assert {str(volume) for volume in own_volumes(migrated)} == files(world, "n2")
    assert migrated.pending.delete == ({"scsi0": False} if pending_text == "a removal" else {})
    manager = world.nodes["n2"].manager
    if runs:
        await manager.stop(100)
    await manager.start(100)
    applied = config(world, "n2")
    assert not applied.pending
    if pending_text == "an option":
        assert applied.disks["scsi0"].options["discard"] == "on"
    elif pending_text != "a removal":
        assert applied.disks.keys() == {"scsi0", line.partition(":")[0]} and not applied.unused


@pytest.mark.parametrize("runs", [False, True])
async def test_a_new_size_is_recorded_in_pending_changes_too(world: World, runs: bool) -> None:
    await write(world, "scsi0: DISK,discard=on,size=8M,ssd=1", runs=runs)
    node = world.nodes["n1"]
    await Changes(node.manager, node.storages, node.unfinished).grow(100, "scsi0", "+8M", who="root@pam")
    now = config(world)
    assert now.settings["scsi0"].endswith("size=16M") and "size=16M" in now.pending.changes["scsi0"]
    if runs:
        await node.manager.stop(100)
    await node.manager.start(100)
    assert config(world).disks["scsi0"].options == {"discard": "on", "size": "16M", "ssd": "1"}


@pytest.mark.parametrize("delete", [False, True])
@pytest.mark.parametrize("runs", [False, True])
@pytest.mark.parametrize(
    "pending_text", ["scsi0: DISK,discard=on,size=8M", "delete: scsi0", "delete: scsi0\nscsi3: DISK,size=8M"]
)
async def test_a_disk_with_a_pending_change_can_be_moved(
    world: World, pending_text: str, runs: bool, delete: bool
) -> None:
    old = await write(world, pending_text, runs=runs)
    node = world.nodes["n1"]
    mover = Mover(node.manager, node.storages, node.unfinished)
    await mover.move(DiskMoveOptions(100, "scsi0", "local", format="raw", delete=delete), world.log)
    now = config(world)
    new = now.disks["scsi0"].file
    assert new != str(old) and all(Disk.parse(v).file == new for v in now.pending.changes.values())
    assert [disk.file for disk in now.unused.values()] == ([] if delete else [str(old)])
    assert files(world, "n1") == {new} | (set() if delete else {str(old)})
    if runs:
        await node.manager.stop(100)
    await node.manager.start(100)
    after = config(world)
    assert not after.pending and new in {
        disk.file for disk in (*after.disks.values(), *after.unused.values())
    }


@pytest.mark.parametrize("template", [False, True])
async def test_a_clone_of_a_stopped_guest_has_its_pending_changes_applied(
    world: World, template: bool
) -> None:
    await write(world, "cores: 3\nscsi0: DISK,discard=on,size=8M", runs=False)
    node = world.nodes["n1"]
    if template:
        await node.templates.make(100, who="root@pam", log=world.log)
        assert not config(world).pending and "base-100-disk-0" in config(world).settings["scsi0"]
    await node.clones.make(CloneOptions(100, 101), who="root@pam", log=world.log)
    clone = node.manager.registry.config(101)
    assert clone.settings["cores"] == "3" and clone.disks["scsi0"].options["discard"] == "on"


def test_renaming_a_pending_volume_keeps_unreadable_pending_lines() -> None:
    text = "memory: 32\n\n[PENDING]\ncores: many\nscsi0: local:100/vm-100-disk-0.raw\n"
    after = renamed(VmConfig.parse(100, text), {"local:100/vm-100-disk-0.raw": "local:100/vm-100-disk-1.raw"})
    assert after.pending.changes == {"scsi0": "local:100/vm-100-disk-1.raw"}
    assert after.pending.ignored == {"cores": "many"}
