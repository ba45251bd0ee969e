"""Tests that a guest from Proxmox VE runs unchanged.

If it can't, the error must name a command that helps.
"""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from command_lines import build
from guests_world import World
from skips import needs_qemu

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.volumes.preconditions import check_drives
from kvorum.storage.errors import NotADiskImage

pytestmark = needs_qemu
CONF = "nodes/n1/qemu-server/100.conf"
BASE = "memory: 32\nvga: none\nserial0: socket\nscsihw: virtio-scsi-pci\n"


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    (tmp_path / "local/images/100").mkdir(parents=True)
    yield world
    await world.close()


async def change(world: World, settings: dict[str, str]) -> None:
    node = world.nodes["n1"]
    await check_drives(node.storages, settings)
    changes = Changes(node.manager, node.storages, node.unfinished)
    await changes.make(100, ConfigChange(settings), who="root@pam")


async def test_a_vmware_disk_is_converted_by_the_suggested_command(world: World) -> None:
    node, old = world.nodes["n1"], world.root / "local/images/100/vm-100-disk-0.vmdk"
    subprocess.run(["qemu-img", "create", "-q", "-f", "vmdk", old, "2M"], check=True)
    subprocess.run(["qemu-io", "-f", "vmdk", "-c", "write -P 7 1M 64k", old], check=True, capture_output=True)
    disk = "scsi0: local:100/vm-100-disk-0.vmdk,discard=on,size=2M\n"
    await world.shared.write(CONF, BASE + disk)
    with pytest.raises(GuestError, match="is in VMware's format") as refused:
        await node.manager.start(100)
    command = shlex.split(str(refused.value).partition("convert it: ")[2])
    assert command[:4] == ["qm", "set", "100", "--scsi0"]
    await change(world, {"scsi0": command[4]})
    settings = node.manager.registry.config(100).settings
    assert re.fullmatch(r"local:100/vm-100-disk-\d\.qcow2,discard=on,size=2M", settings["scsi0"])
    assert settings["unused0"] == "local:100/vm-100-disk-0.vmdk" and old.exists()
    await node.manager.start(100)


@pytest.mark.parametrize(
    ("setting", "argument"),
    [
        ("audio0: device=ich9-intel-hda,driver=spice", "none,id=audio0-backend"),
        ("usb0: spice,usb3=1", "qemu-xhci"),
        ("vga: virtio-gl", "virtio-vga"),
        ("rng0: /dev/hwrng", "filename=/dev/urandom"),
        ("hugepages: 1024", "size=32M"),
    ],
)
async def test_a_cosmetic_setting_gives_a_warning_and_the_guest_runs(
    world: World, setting: str, argument: str
) -> None:
    await world.shared.write(CONF, f"memory: 32\n{setting}\n")
    lines, key = [], setting.partition(":")[0]
    await world.nodes["n1"].manager.start(100, log_line=lines.append)
    assert [line.split(": ")[1] for line in lines if line.startswith("WARN: ")] == [key]
    assert argument in " ".join(build(f"memory: 32\n{setting}\n"))


async def test_a_guest_that_may_have_kvm_runs_where_there_is_none(world: World) -> None:
    await world.shared.write(CONF, f"{BASE}kvm: 1\n")
    await world.nodes["n1"].manager.start(100)
    assert world.nodes["n1"].manager.require_running(100).record.accelerator == "tcg"


@pytest.mark.parametrize(
    ("head", "is_recognized"),
    [(b"LUKS\xba\xbe\0\1", True), (b"\0" * 4086 + b"SWAPSPACE2", True), (b"what a database writes", False)],
)
async def test_raw_data_are_copied_as_they_are_when_their_format_is_given(
    world: World, head: bytes, is_recognized: bool
) -> None:
    await world.shared.write(CONF, BASE)
    image = world.root / "image.raw"
    image.write_bytes(head.ljust(1 << 20, b"\0"))
    settings = {"scsi0": f"local:0,import-from={image}"}
    if not is_recognized:
        with pytest.raises(KvorumError, match="set the format to raw"):
            await change(world, settings)
        with pytest.raises(NotADiskImage):
            await world.nodes["n1"].storages.get("local").import_disk(100, image)
    await change(world, {"scsi0": f"{settings['scsi0']},format=raw"})
    copy = world.root / "local/images/100/vm-100-disk-0.raw"
    assert copy.read_bytes() == image.read_bytes()
