"""Tests that a guest's disk keeps its size on a storage that rounds volumes up."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import guests_world
import pytest
from guests_world import Lines, World
from skips import needs_qemu

from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.disk_move.move import DiskMoveOptions, Mover
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.disks import Drive, blockdev
from kvorum.guests.vm.machine.firmware import VARIABLES_BYTES
from kvorum.storage.kinds.directory.storage import DirectoryStorage

pytestmark = needs_qemu
MIB = 1 << 20
ODD_SIZE = 2 * MIB + 4096
CONF = "nodes/n1/qemu-server/100.conf"


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    """The storage ``shared`` rounds volumes up to whole MiB, as ZFS does."""
    allocate = DirectoryStorage.allocate

    async def rounded(kind: DirectoryStorage, vmid: int, size: int, *more: Any, **options: Any) -> VolumeId:
        return await allocate(
            kind, vmid, -(-size // MIB) * MIB if kind.id == "shared" else size, *more, **options
        )

    monkeypatch.setattr(DirectoryStorage, "allocate", rounded)
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


async def begin(world: World, key: str = "scsi0", size: int = ODD_SIZE) -> None:
    kind = world.nodes["n1"].storages.get("local")
    volume = await kind.allocate(100, size, "raw")
    subprocess.run(
        ["qemu-io", "-f", "raw", "-c", f"write -P 7 {size - 4096} 4096", kind.path(volume)], check=True
    )
    disk = f"scsihw: virtio-scsi-pci\n{key}: {volume},size={size // 1024}K\n"
    await world.shared.write(CONF, f"memory: 32\nvga: none\nserial0: socket\n{disk}")


async def visible_size(world: World, node: str = "n1", key: str = "scsi0") -> int:
    return await block_nodes.size(world.nodes[node].manager.require_running(100).monitor, key)


def volume(world: World, node: str = "n1", vmid: int = 100, key: str = "scsi0") -> Path:
    owner = world.nodes[node]
    disk = owner.manager.registry.config(vmid).disks[key]
    assert disk.volume is not None
    return owner.storages.of(disk.volume).path(disk.volume)


async def test_a_running_guests_disk_moves_to_the_storage_and_back_and_grows(world: World) -> None:
    await begin(world)
    source = world.nodes["n1"]
    await source.manager.start(100)
    mover = Mover(source.manager, source.storages, source.unfinished)
    await mover.move(DiskMoveOptions(100, "scsi0", "shared", "raw"), Lines())
    assert await visible_size(world) == ODD_SIZE and volume(world).stat().st_size == 3 * MIB
    await mover.move(DiskMoveOptions(100, "scsi0", "local", "raw"), Lines())
    assert await visible_size(world) == ODD_SIZE == volume(world).stat().st_size
    await mover.move(DiskMoveOptions(100, "scsi0", "shared", "raw"), Lines())
    changes = Changes(source.manager, source.storages, source.unfinished)
    await changes.grow(100, "scsi0", "4M", who="root@pam")
    assert await visible_size(world) == 4 * MIB == volume(world).stat().st_size
    assert volume(world).read_bytes()[ODD_SIZE - 4096 : ODD_SIZE] == b"\x07" * 4096


async def test_a_running_guest_is_cloned_to_the_storage(world: World) -> None:
    await begin(world)
    source = world.nodes["n1"]
    await source.manager.start(100)
    await source.clones.make(
        CloneOptions(vmid=100, newid=101, full=True, storage="shared"), who="a", log=Lines()
    )
    copy = volume(world, vmid=101).read_bytes()
    assert len(copy) == 3 * MIB and copy[ODD_SIZE - 4096 : ODD_SIZE] == b"\x07" * 4096


async def test_a_running_guest_migrates_to_the_storage_and_back(world: World) -> None:
    await begin(world)
    await world.nodes["n1"].manager.start(100)
    await world.migration(with_local_disks=True, storages={"*": "shared"}).run()
    assert await visible_size(world, "n2") == ODD_SIZE and volume(world, "n2").stat().st_size == 3 * MIB
    target = world.nodes["n2"]
    mover = Mover(target.manager, target.storages, target.unfinished)
    await mover.move(DiskMoveOptions(100, "scsi0", "local", "raw"), Lines())
    assert await visible_size(world, "n2") == ODD_SIZE


async def test_the_efi_disk_has_the_size_that_the_firmware_needs_on_any_storage(world: World) -> None:
    await begin(world, "efidisk0", VARIABLES_BYTES)
    source = world.nodes["n1"]
    mover = Mover(source.manager, source.storages, source.unfinished)
    for storage, size in (("shared", MIB), ("local", VARIABLES_BYTES)):
        await mover.move(DiskMoveOptions(100, "efidisk0", storage, "raw"), Lines())
        assert volume(world, key="efidisk0").stat().st_size == size
        disk = source.manager.registry.config(100).disks["efidisk0"]
        drive = await source.manager.starter.drive(100, "efidisk0", disk)
        assert drive is not None
        assert blockdev("efidisk0", disk, drive).get("size", size) == VARIABLES_BYTES
    await source.clones.make(
        CloneOptions(vmid=100, newid=101, full=True, storage="shared"), who="a", log=Lines()
    )
    assert (
        volume(world, vmid=101, key="efidisk0").read_bytes()[VARIABLES_BYTES - 4096 :][:4096]
        == b"\x07" * 4096
    )
    assert volume(world, key="efidisk0").read_bytes()[-4096:] == b"\x07" * 4096


def test_a_raw_node_has_the_size_that_the_guest_sees() -> None:
    assert "size" not in blockdev("scsi0", Disk("a:b", {}), Drive("/a", "raw"))
    assert blockdev("scsi0", Disk("a:b", {}), Drive("/a", "raw", size_bytes=512))["size"] == 512
