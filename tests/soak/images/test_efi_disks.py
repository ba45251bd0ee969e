"""Tests the conversion of old EFI disks and the enrollment of certificates, with Debian's firmware.

virt-fw-vars writes and reads the variables, independently of the conversion.
"""

from __future__ import annotations

import asyncio
import json
import random
import struct
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import Lines, World

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.vm.efi_disks import EfiDisks
from kvorum.guests.vm.machine import secure_boot, uefi_variables
from kvorum.guests.vm.machine.firmware import OVMF, VARIABLES_BYTES

CONF = "nodes/n1/qemu-server/100.conf"
BASE = "bios: ovmf\nmemory: 128\nvga: none\nserial0: socket\nballoon: 0\n"
ENTRY = "http://kept.invalid/boot.efi"
OF_2023 = (b"Windows UEFI CA 2023", b"Microsoft UEFI CA 2023", b"Option ROM UEFI CA 2023", b"KEK 2K CA 2023")


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    (tmp_path / "local/images/100").mkdir(parents=True)
    yield world
    await world.close()


def edit(*arguments: object) -> None:
    subprocess.run([sys.executable, "-m", "virt.firmware.vars", *map(str, arguments)], check=True)


@pytest.fixture(scope="module")
def old_store(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A store of the 2 MiB firmware with Microsoft's keys and a boot entry.

    Only Debian 12 has that firmware. Elsewhere, the 4 MiB firmware's store gets the old lengths.
    """
    path = tmp_path_factory.mktemp("old") / "variables"
    if (OVMF / "OVMF_VARS.ms.fd").exists():
        store = bytearray((OVMF / "OVMF_VARS.ms.fd").read_bytes())
    else:
        store = bytearray((OVMF / "OVMF_VARS_4M.ms.fd").read_bytes()[:0x20000])
        struct.pack_into("<Q", store, 0x20, 0x20000)
        struct.pack_into("<I", store, 0x58, 0xDFB8)
    path.write_bytes(store)
    edit("--inplace", path, "--set-boot-uri", ENTRY)
    return path.read_bytes()


def variables_in(store: bytes, folder: Path) -> dict[str, object]:
    (folder / "store").write_bytes(store)
    edit("-i", folder / "store", "--output-json", folder / "store.json")
    return {one["name"]: one for one in json.loads((folder / "store.json").read_text())["variables"]}


async def place(world: World, store: bytes, options: str, format: str = "raw", more: str = "") -> Path:
    source, path = world.root / "source", world.root / f"local/images/100/vm-100-disk-0.{format}"
    source.write_bytes(store)
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", format, source, path], check=True)
    await world.shared.write(CONF, f"{BASE}efidisk0: local:100/{path.name}{options}\n{more}")
    return path


def content(world: World) -> bytes:
    node, copy = world.nodes["n1"], world.root / "copy"
    volume = node.manager.registry.config(100).disks["efidisk0"].volume
    path = node.storages.of(volume).path(volume)
    subprocess.run(["qemu-img", "convert", "-U", "-O", "raw", path, copy], check=True)
    return copy.read_bytes()


@pytest.mark.parametrize(
    ("options", "format", "size"),
    [
        (",size=128K", "qcow2", 0),
        (",efitype=2m,size=4M", "raw", 4 << 20),
        (",efitype=4m,size=128K", "raw", 0),
    ],
)
async def test_a_start_converts_an_old_disk_with_its_variables_and_keeps_it(
    world: World, old_store: bytes, options: str, format: str, size: int
) -> None:
    old, manager = (
        await place(world, old_store.ljust(size, b"\0"), options, format),
        world.nodes["n1"].manager,
    )
    before = old.read_bytes()
    await manager.start(100, paused=True)
    settings = manager.registry.config(100).settings
    assert settings["efidisk0"] == f"local:100/vm-100-disk-1.{format},efitype=4m,size=528K"
    assert settings["unused0"] == f"local:100/{old.name}" and old.read_bytes() == before
    assert len(content(world)) == VARIABLES_BYTES
    assert variables_in(content(world), world.root) == variables_in(old_store, world.root)
    await manager.stop(100)
    await manager.start(100, paused=True)
    assert manager.registry.config(100).settings == settings


@pytest.mark.parametrize("machine", ["pc", "q35"])
async def test_the_firmware_tries_the_old_boot_entry(world: World, old_store: bytes, machine: str) -> None:
    await place(world, old_store, ",pre-enrolled-keys=1", more=f"machine: {machine}\n")
    manager, lines = world.nodes["n1"].manager, []
    await manager.start(100, paused=True, log_line=lines.append)
    assert any("WARN: efidisk0: Secure Boot is off" in line for line in lines) == (machine == "pc")
    reader, writer = await asyncio.open_unix_connection(manager.starter.files.path(100, "serial0"))
    await manager.resume(100)
    await reader.readuntil(b"BdsDxe: ")
    assert ENTRY.encode() in await reader.readline()
    writer.close()


async def test_a_blank_old_disk_gets_new_variables(world: World) -> None:
    await place(world, bytes(128 << 10), "")
    await world.nodes["n1"].manager.start(100, paused=True)
    assert content(world) == (OVMF / "OVMF_VARS_4M.fd").read_bytes()


async def test_a_damaged_disk_stays_and_the_suggested_command_replaces_it(world: World) -> None:
    old, node = await place(world, b"damaged".ljust(128 << 10), ""), world.nodes["n1"]
    with pytest.raises(KvorumError, match=r"no UEFI variables.*: qm set 100 --efidisk0 local:1,efitype=4m$"):
        await node.manager.start(100)
    assert list(old.parent.iterdir()) == [old]
    change = ConfigChange({"efidisk0": "local:1,efitype=4m"})
    await Changes(node.manager, node.storages, node.unfinished).make(100, change, who="root@pam")
    await node.manager.start(100, paused=True)


async def test_the_firmware_never_gets_an_old_disk_but_the_disk_migrates(
    world: World, old_store: bytes
) -> None:
    await place(world, old_store, ",size=128K")
    manager = world.nodes["n1"].manager
    with pytest.raises(KvorumError, match="only a normal start converts it"):
        await manager.starter.start(manager.registry.config(100), incoming=True)
    receiver = await manager.starter.start(manager.registry.config(100), incoming=True, only_disks=True)
    manager.adopt(receiver)


def test_any_damage_of_the_headers_is_refused_or_harmless(old_store: bytes) -> None:
    template, chance = (OVMF / "OVMF_VARS_4M.fd").read_bytes(), random.Random(1)
    for _ in range(300):
        store = bytearray(old_store[: chance.choice((len(old_store), chance.randrange(200), 0x8000))])
        for place_of_byte in chance.sample(range(100), 2):
            store[place_of_byte : place_of_byte + 1] = chance.randbytes(1)
        try:
            new = uefi_variables.moved(bytes(store), template)
        except ValueError:
            continue
        assert (len(new), new[:100], new[0x40000:]) == (len(template), template[:100], template[0x40000:])


@pytest.mark.parametrize(
    ("option", "has_new"), [("", True), (",ms-cert=2023", True), (",ms-cert=2011", False)]
)
async def test_a_new_disk_gets_the_certificates_of_2023(world: World, option: str, has_new: bool) -> None:
    node = world.nodes["n1"]
    await world.shared.write(CONF, BASE + "machine: q35\n")
    change = ConfigChange({"efidisk0": f"local:1,efitype=4m,pre-enrolled-keys=1{option}"})
    await Changes(node.manager, node.storages, node.unfinished).make(100, change, who="root@pam")
    store = content(world)
    assert b"Windows Production PCA 2011" in store
    if has_new:
        assert all(name in store for name in OF_2023)
    else:
        assert store == (OVMF / "OVMF_VARS_4M.ms.fd").read_bytes()
    await node.manager.start(100, paused=True)


async def test_enrolling_adds_the_certificates_once_and_keeps_the_rest(
    world: World, old_store: bytes
) -> None:
    await place(world, old_store, "", more="machine: q35\n")
    node, before = world.nodes["n1"], variables_in(old_store, world.root)
    with pytest.raises(KvorumError, match=r"--efidisk0 local:100/vm-100-disk-0\.raw,pre-enrolled-keys=1'"):
        await node.services.get(EfiDisks).enroll(100, "root@pam", Lines().line)
    await place(world, old_store, ",pre-enrolled-keys=1", more="machine: q35\n")
    for _ in range(2):
        await node.services.get(EfiDisks).enroll(100, "root@pam", Lines().line)
    after, config = variables_in(content(world), world.root), node.manager.registry.config(100)
    assert {name for name in before if before[name] != after[name]} == {"KEK", "db"}
    assert content(world).count(bytes.fromhex(after["db"]["data"])) == 1
    assert all(content(world).count(name) >= 1 for name in OF_2023)
    assert after["db"]["data"].count(b"Windows UEFI CA 2023".hex()) == 1
    assert config.disks["efidisk0"].options["ms-cert"] == "2023k" and list(config.unused) == ["unused0"]
    assert await node.storages.get("local").exists(VolumeId.parse(config.settings["unused0"]))
    await node.manager.start(100, paused=True)
    with pytest.raises(KvorumError, match="shut it down before"):
        await node.services.get(EfiDisks).enroll(100, "root@pam", Lines().line)


async def test_variables_that_make_the_editor_loop_end_at_its_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secure_boot, "PROCESSOR_S", 3)
    monkeypatch.setattr(secure_boot, "MEMORY_BYTES", 64 << 20)
    store = bytearray((OVMF / "OVMF_VARS_4M.ms.fd").read_bytes())
    list_of_hashes = store.index(bytes.fromhex("2616c4c14c509240aca941f936934328"))
    struct.pack_into("<I", store, list_of_hashes + 24, 0)  # the size of each entry
    with pytest.raises(KvorumError, match=r"too much memory or time.*the disk is unchanged"):
        await secure_boot.with_new_certificates(bytes(store))
