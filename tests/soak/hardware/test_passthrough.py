"""Tests passthrough of PCI and USB devices on a real kernel, and virtiofs with Debian's virtiofsd."""

from __future__ import annotations

import asyncio
import base64
import os
import shlex
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import psutil
import pytest
from lab_cluster import SCRIPTS, roots_of
from lab_tools.vm import PYTHON, Vm, image_of
from lab_tools.vm_image import VmImage
from memory_store import MemoryStore
from soak.lvm.test_lvm import copy_test_helpers

from kvorum.core.guest_errors import GuestError
from kvorum.devtools.lab.cache import cache_dir, exclusive_lock
from kvorum.devtools.lab.guest.packages import Apt
from kvorum.devtools.lab.plan import Plan
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model.vm_config.passthrough import Virtiofs
from kvorum.guests.qemu.process import Process
from kvorum.guests.vm.machine.devices import virtiofs
from kvorum.guests.vm.passthrough.host_devices import VIRTIOFSD

pytestmark = pytest.mark.timeout(3600)
WALK = SCRIPTS / "passthrough_walk.py"
KERNEL = "console=ttyS0 quiet mitigations=off nokaslr cryptomgr.notests modprobe.blacklist=kvm_amd,kvm_intel"
DEVICES = (
    "intel-iommu,intremap=on,caching-mode=on",
    "edu,addr=0x10",
    "nvme,addr=0x11,serial=a,drive=a",
    "virtio-net-pci,addr=0x12",
    "virtio-net-pci,addr=0x13",
    "pcie-pci-bridge,id=one-group,addr=0x14",
    "edu,bus=one-group,addr=1",
    "nvme,bus=one-group,addr=2,serial=b,drive=b",
    "edu,addr=0x15.0,multifunction=on",
    "edu,addr=0x15.1",
)


@pytest.fixture(scope="module")
def image() -> VmImage:
    if os.geteuid() != 0:
        pytest.skip("a test kernel boots the lab's root file system, which only root can build")
    return image_of(roots_of(Plan(1))["node"])


def with_iommu(image: VmImage, folder: Path) -> Vm:
    options = ["-append", f"{KERNEL} intel_iommu=on"]
    for name in "ab":
        with (folder / name).open("wb") as disk:
            disk.truncate(400 << 20)
        options += ["-drive", f"id={name},file={folder / name},format=raw,if=none"]
    return Vm(image, folder, 2048, [*options, *(word for device in DEVICES for word in ("-device", device))])


def walk(machine: Vm, part: str, *modules: str) -> str:
    machine.run("modprobe", "-a", *modules)
    machine.start_udev()
    copy_test_helpers(machine)
    command = ("env", "PYTHONPATH=/opt/tests", PYTHON, "-", part)
    return machine.run(*command, input=WALK.read_text(), timeout_s=3000).stdout


def test_guests_get_the_devices_that_the_node_can_spare_and_give_them_back(
    image: VmImage, tmp_path: Path
) -> None:
    with with_iommu(image, tmp_path) as machine:
        assert "done" in walk(machine, "pci", "nvme", "virtio_net", "bridge", "xfs", "raid1", "dm_mod")


def test_guests_get_usb_devices_whenever_these_appear(image: VmImage, tmp_path: Path) -> None:
    full = image_of(roots_of(Plan(1))["node"], full=True)  # the kernel for clouds has no USB
    monitor = tmp_path / "monitor"
    options = ["-device", "qemu-xhci,id=usb", "-monitor", f"unix:{monitor},server=on,wait=off"]
    options += [
        "-chardev",
        f"socket,id=loop,path={monitor}",
        "-device",
        "virtserialport,chardev=loop,name=monitor",
    ]
    with Vm(full, tmp_path, 1536, options, boot_s=600) as machine:
        assert "done" in walk(machine, "usb", "xhci_pci", "usbhid", "hid_generic")


@pytest.fixture
def virtiofsd(tmp_path: Path, node: guests_world.Node) -> None:
    """Runs Debian 13's virtiofsd with its own libraries, because the host may have another release."""
    if os.geteuid() != 0:
        pytest.skip("virtiofsd has its sandbox only as root")
    root = tmp_path / "virtiofsd"
    with exclusive_lock(cache_dir() / "images" / "apt", lambda line: None):
        apt = Apt(cache_dir() / "images" / "apt")
        apt.update()
        apt.unpack(apt.closure(["virtiofsd"]), root)
    loader = f"{root}/usr/lib64/ld-linux-x86-64.so.2 --library-path {root}/usr/lib/x86_64-linux-gnu"
    program = node.manager.starter.host_devices.virtiofsd
    program.parent.mkdir(parents=True)
    program.write_text(f'#!/bin/sh\nexec {loader} {root}/{VIRTIOFSD} "$@"\n')
    program.chmod(0o755)


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[guests_world.Node]:
    node = guests_world.Node("n1", tmp_path / "n", MemoryStore("n1"), await guests_world.qemu_facts())
    yield node
    await node.close()


async def in_guest(node: guests_world.Node, script: str) -> str:
    """Returns the output of a shell script in VM 100. Waits until the guest has booted."""
    agent, command = node.manager.agent(100), {"path": "sh", "arg": ["-c", script], "capture-output": True}
    async with asyncio.timeout(600):
        while True:
            try:
                await agent.execute("guest-ping")
                break
            except GuestError:
                await asyncio.sleep(0.5)
        started = await agent.execute("guest-exec", command, deadline_s=60)
        while not (status := await agent.execute("guest-exec-status", started, deadline_s=60))["exited"]:
            await asyncio.sleep(0.1)
    return "".join(base64.b64decode(status.get(key, "")).decode() for key in ("out-data", "err-data"))


async def test_a_directory_that_is_replaced_after_its_check_is_not_served(
    virtiofsd: None, node: guests_world.Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (share := tmp_path / "share").mkdir()
    await node.store.write("mapping/directory.cfg", f"media\n\tmap node=n1,path={share}\n")
    host = node.manager.starter.host_devices
    checked = await host.directory("media")

    async def serve(name: str) -> Process:
        with socket.socket(socket.AF_UNIX) as server:
            server.bind(str(tmp_path / name))
            server.listen()
            options = virtiofs._options(Virtiofs.parse("media"), checked.path, server.fileno())
            command = [str(host.virtiofsd), *options]
            return await virtiofs._start(command, server.fileno(), tmp_path / "log", checked)

    process = await serve("a")
    assert process.children(), process.last_output()
    await process.kill()
    share.rename(tmp_path / "moved")
    (tmp_path / "private").mkdir()
    share.symlink_to(tmp_path / "private")
    monkeypatch.setattr(virtiofs, "_SANDBOX_DEADLINE_S", 3)
    with pytest.raises(GuestError, match="virtiofsd did not lock itself into"):
        await serve("b")
    async with asyncio.timeout(60):
        while helpers_of(share):
            await asyncio.sleep(0.1)


def helpers_of(share: Path) -> list[psutil.Process]:
    processes = psutil.process_iter(["cmdline"])
    return [each for each in processes if f"--shared-dir={share}" in (each.info["cmdline"] or ())]


@pytest.mark.parametrize(("cache", "more"), [("always", ""), ("never", "machine: q35\nnuma: 1\n")])
async def test_a_guest_reads_and_writes_a_directory_also_after_a_restart_of_the_daemon(
    image: VmImage, virtiofsd: None, node: guests_world.Node, tmp_path: Path, cache: str, more: str
) -> None:
    (share := tmp_path / "my share").mkdir()
    (share / "hello").write_text("from the node\n")
    (share / "outside").symlink_to(tmp_path / "secret")
    (tmp_path / "secret").write_text("of the node")
    boot = ["-kernel", str(image.kernel), "-initrd", str(image.initrd), "-append", KERNEL]
    boot += [
        "-device",
        "virtio-rng-pci,bus=pci.0,addr=0x4",
    ]  # the image expects its agent on the second device
    for slot, disk in enumerate((image.root, image.modules), 10):
        boot += ["-drive", f"id=d{slot},file={disk},format=raw,if=none,readonly=on"]
        boot += ["-device", f"virtio-blk-pci,drive=d{slot},bus=pci.0,addr={slot:#x}"]
    settings = f"memory: 512\nvga: none\nballoon: 0\nkvm: 0\nagent: 1\nargs: {shlex.join(boot)}\n{more}"
    await node.store.write("mapping/directory.cfg", f"media\n\tmap node=n1,path={share}\n")
    shared = f"virtiofs0: media,expose-acl=1,direct-io=1,cache={cache}\n"
    await node.store.write("nodes/n1/qemu-server/100.conf", settings + shared)
    await node.manager.start(100)
    helpers = helpers_of(share)
    assert len(helpers) == 2
    mount = "modprobe virtiofs; mount -t virtiofs media /mnt; cat /mnt/hello"
    assert await in_guest(node, mount) == "from the node\n"
    assert "No such file" in await in_guest(node, "cat /mnt/outside")
    assert "not permitted" in await in_guest(node, "mknod /mnt/disk b 8 0")
    (share / "tree").mkdir()
    for number in range(2000):
        (share / "tree" / str(number)).touch()
    assert await in_guest(node, "ls -l /mnt/tree | wc -l") == "2001\n"
    assert sum(helper.num_fds() for helper in helpers) < 100, (
        "the files in the guest's cache need no descriptor"
    )

    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    assert await in_guest(node, "echo from the guest >/mnt/answer; chown 1234 /mnt/answer") == ""
    assert (share / "answer").read_text() == "from the guest\n" and (share / "answer").stat().st_uid == 1234
    await node.manager.stop(100)
    async with asyncio.timeout(60):
        while any(helper.is_running() for helper in helpers):
            await asyncio.sleep(0.1)
