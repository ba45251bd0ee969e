"""Tests that no program writes to a volume that holds something else than the program expects."""

from __future__ import annotations

import random
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import World

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.volumes.preconditions import check_drives
from kvorum.guests.vm.machine.firmware import OVMF
from kvorum.storage.errors import UnknownContent
from kvorum.storage.images import formats
from kvorum.storage.images.formats import Holds

CONF = "nodes/n1/qemu-server/100.conf"
PARTITIONED = (bytes(510) + b"\x55\xaa").ljust(32 << 20, b"\0")


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    (tmp_path / "local/images/100").mkdir(parents=True)
    yield world
    await world.close()


def image(world: World, name: str, format: str, data: bytes = PARTITIONED, *options: str) -> Path:
    source, path = world.root / "source", world.root / "local/images/100" / name
    source.write_bytes(data)
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", format, *options, source, path], check=True)
    return path


def overlay(world: World, name: str, base: str) -> Path:
    path = world.root / "local/images/100" / name
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", base, path], check=True)
    return path


def files(world: World) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in world.root.glob("local/images/*/*")}


async def start(world: World, settings: str) -> None:
    await world.shared.write(CONF, f"memory: 64\nvga: none\n{settings}\n")
    await world.nodes["n1"].manager.start(100, paused=True)


async def refused(world: World, settings: str, message: str) -> None:
    before = files(world)
    with pytest.raises(KvorumError, match=message):
        await start(world, settings)
    assert files(world) == before


@pytest.mark.parametrize("outside", ["backing file", "data file"])
async def test_an_image_that_needs_another_file_gets_no_writer(world: World, outside: str) -> None:
    if outside == "backing file":
        overlay(world, "vm-100-disk-0.qcow2", image(world, "snap-a-vm-100-disk-0.qcow2", "qcow2").name)
    else:
        data_file = f"data_file={world.root}/local/images/100/data"
        image(world, "vm-100-disk-0.qcow2", "qcow2", PARTITIONED, "-o", data_file)
    volume, storages = VolumeId.parse("local:100/vm-100-disk-0.qcow2"), world.nodes["n1"].storages
    await refused(world, f"virtio0: {volume}", r"virtio0: .*(snap-a-|100/data').*; convert it")
    before, kind = files(world), storages.of(volume)
    for write in (
        kind.grow(volume, 64 << 20),
        kind.snapshot(volume, "new"),
        storages.volumes.writing(volume, "a test").__aenter__(),
    ):
        with pytest.raises(UnknownContent, match="convert it"):
            await write
    assert files(world) == before and storages.volumes.opened.all() == []


async def test_a_clone_may_leave_its_base_out_of_its_name_but_not_invent_one(world: World) -> None:
    base = image(world, "base-100-disk-0.qcow2", "qcow2")
    image(world, "vm-100-disk-2.qcow2", "qcow2")
    await refused(world, f"virtio0: local:100/{base.name}/100/vm-100-disk-2.qcow2", "without the base")
    overlay(world, "vm-100-disk-1.qcow2", f"../100/{base.name}")
    await start(world, "virtio0: local:100/vm-100-disk-1.qcow2")


async def test_a_raw_disk_may_begin_with_any_header_unless_the_user_calls_it_qcow2(world: World) -> None:
    path = overlay(world, "vm-100-disk-0.raw", str(image(world, "other.qcow2", "qcow2")))
    await refused(world, f"virtio0: local:100/{path.name},format=qcow2", "used as raw data; import its file")
    await refused(world, f"virtio0: {path.with_name('other.qcow2')}", "add format=qcow2")
    await start(world, f"virtio0: local:100/{path.name}")
    monitor = world.nodes["n1"].manager.require_running(100).monitor
    assert "qcow2" not in {node["drv"] for node in await monitor.execute("query-named-block-nodes")}


async def test_an_import_never_takes_a_guests_raw_disk_for_an_image(world: World) -> None:
    path, node = image(world, "vm-100-disk-0.raw", "qcow2"), world.nodes["n1"]
    await world.shared.write(CONF, "memory: 64\n")
    change = {"scsi0": f"local:0,import-from=local:100/{path.name}"}
    await check_drives(node.storages, change)
    await Changes(node.manager, node.storages, node.unfinished).make(
        100, ConfigChange(change), who="root@pam"
    )
    assert path.with_name("vm-100-disk-1.raw").read_bytes() == path.read_bytes()


@pytest.mark.parametrize(("format", "named"), [("raw", "raw"), ("qcow2", "qcow2"), ("qcow2", "raw")])
async def test_the_firmware_gets_only_variables(world: World, format: str, named: str) -> None:
    path = image(world, f"vm-100-disk-0.{named}", format)
    settings = f"bios: ovmf\nefidisk0: local:100/{path.name},efitype=4m"
    await refused(world, settings, "for a new EFI disk beside it")
    store = bytearray((OVMF / "OVMF_VARS_4M.fd").read_bytes())
    image(world, path.name, named, bytes(store[:0x20] + (0x20000).to_bytes(8, "little") + store[0x28:]))
    await refused(world, settings, "set efitype=2m")
    image(world, path.name, named, bytes(store))
    await start(world, settings)


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_cloud_init_replaces_no_disk(world: World, format: str) -> None:
    path = image(world, f"vm-100-cloudinit.{format}", format)
    await refused(world, f"ide2: local:100/{path.name},media=cdrom", "holds a disk's data")


async def test_any_damage_of_a_header_is_refused_or_accepted_without_a_crash(world: World) -> None:
    path, chance = image(world, "vm-100-disk-0.qcow2", "qcow2"), random.Random(1)
    intact = path.read_bytes()
    for _ in range(300):
        damaged = bytearray(intact[: chance.choice([0, 3, 50, 104, len(intact), len(intact)])])
        for _ in range(8 if damaged else 0):
            damaged[chance.randrange(min(112, len(damaged)))] = chance.randrange(256)
        path.write_bytes(damaged)
        try:
            formats.check_path(path, "qcow2", Holds.DISK)
        except UnknownContent:
            continue
        assert damaged.startswith(b"QFI\xfb")
