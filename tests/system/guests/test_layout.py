"""Tests the addresses and names of a guest's devices in both layouts, and the setting that chooses one."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import re
import shlex
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import guests_world
import pytest
from command_lines import build
from guests_world import Node, World
from skips import needs_qemu

from kvorum.core.guest_errors import GuestConfigError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.layout import KEY, moved_in
from kvorum.guests.operations.clone.plan import CloneOptions, clone_of
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.vm.machine import layout
from kvorum.guests.vm.machine.devices import Extras, devices_of

PVE, PATH = f"{KEY}: pve\n", "nodes/n1/qemu-server/100.conf"
DISK, CD = "local:100/vm-100-disk-0.raw", "none,media=cdrom"
PLACING = re.compile(r"(id|bus|addr|unit|port|lun|scsi-id|channel|chassis(_nr)?|device_id|multifunction)=.*")
RELEASED = {"pc": "bb4d936fc0547055", "q35": "f3504a63d7e36e50"}
"""The digests of ``placements`` with Kvorum 0.3.0's source. Never update them: guests depend on them."""


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    facts = await guests_world.qemu_facts() if shutil.which(guests_world.QEMU) else None
    world = World(tmp_path, facts)  # type: ignore[arg-type]
    await world.setup()
    yield world
    await world.close()


def numbered(family: str, count: int, value: str) -> str:
    return "".join(f"{family}{number}: {value}\n" for number in range(count))


def configurations(machine: str) -> Iterator[str]:
    """Yields guests with every device, with few devices, and with each pair that competes for a slot."""
    cards, passed = numbered("net", 32, "e1000=BC:24:11:00:00:01"), numbered("hostpci", 16, "0000:99:00.0")
    disks = numbered("ide", 4, CD) + numbered("scsi", 31, DISK) + numbered("virtio", 16, DISK)
    others = (
        f"{numbered('sata', 6, DISK)}agent: 1\nrng0: /dev/urandom\naudio0: device=intel-hda\nusb0: spice\n"
        f"watchdog: i6300esb\nostype: win11\nvga: qxl4\n{numbered('virtiofs', 10, 'media')}"
    )
    models = ("lsi", "lsi53c810", "virtio-scsi-pci", "virtio-scsi-single", "megasas", "pvscsi")
    texts = [f"scsihw: {model}\n{disks}{cards}{passed}{more}" for model in models for more in ("", others)]
    texts += ["", "scsihw: virtio-scsi-single\ntablet: 0\n", "virtiofs0: media\nvga: qxl2\n"]
    igd = "vga: none\nhostpci0: 0000:99:00.0,legacy-igd=1\n"
    texts.append(numbered("hostpci", 16, "0000:99:00.0,pcie=1") if machine == "q35" else igd)
    iommu = ",viommu=virtio" if machine == "q35" else ""
    yield from (f"machine: {machine}{iommu}\n{text}" for text in texts)


def placements(node: Node, text: str) -> list[str]:
    """Returns the model of each device, and the options that decide where the guest finds it."""
    config, extras = VmConfig.parse(100, text), Extras()
    for device in devices_of(config):
        device.preview(config, node.manager.starter.host_devices, extras)
    pairs = itertools.pairwise([*build(text), *extras.arguments])
    devices = (value.split(",") for option, value in pairs if option == "-device")
    return [",".join([model, *filter(PLACING.fullmatch, options)]) for model, *options in devices]


@pytest.mark.parametrize("machine", RELEASED)
async def test_without_the_setting_a_guest_has_the_devices_of_0_3_0(world: World, machine: str) -> None:
    assert build(f"machine: {machine}\n{KEY}: kvorum\n") == build(f"machine: {machine}\n")
    found = [placements(world.nodes["n1"], text) for text in configurations(machine)]
    assert hashlib.sha256(repr(found).encode()).hexdigest()[:16] == RELEASED[machine]


@pytest.mark.parametrize("machine", RELEASED)
async def test_every_device_has_its_own_slot_on_a_bus_that_exists(world: World, machine: str) -> None:
    for text in configurations(machine):
        buses, slots = {"pcie.0" if machine == "q35" else "pci.0"}, []
        for device in placements(world.nodes["n1"], text + PVE):
            options = dict(option.split("=") for option in device.split(",")[1:])
            if "addr" in options:
                assert options["bus"] in buses, device
                slots.append((options["bus"], options["addr"].removesuffix(".0")))
            buses.add(options.get("id", ""))
        assert len(slots) == len({*slots}), text
        assert "legacy-igd" not in text or ("pci.0", "0x1f") not in slots


# What a real QEMU shows after its firmware has numbered the buses

TYPICAL = (
    f"memory: 32\nagent: 1\nscsihw: virtio-scsi-single\nscsi0: {CD}\nscsi1: {CD}\nsata0: {CD}\nide2: {CD}\n"
    "net0: virtio=BC:24:11:00:00:01\nrng0: /dev/urandom\nboot: order=ide2\n"
)
ON_PC = "uhci 00:01.2 vga 00:02.0 balloon0 00:03.0 pci.3 00:05.0 ahci0 00:07.0 vserial0 00:08.0 net0 00:12.0"
LISTINGS = {
    ("pc", ""): f"{ON_PC} rng0 00:10.0 virtioscsi0 01:01.0 virtioscsi1 01:02.0",
    ("pc", PVE): f"{ON_PC} pci.1 00:1e.0 pci.2 00:1f.0 virtioscsi0 01:01.0 virtioscsi1 01:02.0 rng0 02:1c.0",
    ("q35", ""): """
        pci.0 00:1e.0 uhci 01:01.0 vga 01:02.0 balloon0 01:03.0 pci.3 01:05.0 ahci0 01:07.0 vserial0 01:08.0
        rng0 01:10.0 net0 01:12.0 virtioscsi0 02:01.0 virtioscsi1 02:02.0""",
    ("q35", PVE): """
        vga 00:01.0 uhci-4 00:1a.0 uhci-5 00:1a.1 uhci-6 00:1a.2 ehci-2 00:1a.7 ich9-hda-audio 00:1b.0
        ich9-pcie-port-1 00:1c.0 ich9-pcie-port-2 00:1c.1 ich9-pcie-port-3 00:1c.2 ich9-pcie-port-4 00:1c.3
        uhci-1 00:1d.0 uhci-2 00:1d.1 uhci-3 00:1d.2 ehci 00:1d.7 pcidmi 00:1e.0
        pci.0 05:01.0 pci.1 05:02.0 pci.2 05:03.0 pci.3 05:04.0 balloon0 06:03.0 ahci0 06:07.0
        vserial0 06:08.0 net0 06:12.0 rng0 07:1c.0 virtioscsi0 09:01.0 virtioscsi1 09:02.0""",
}


async def lspci(node: Node) -> dict[str, str]:
    """Returns the address of each device that has an id."""

    def walk(devices: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
        for device in devices:
            yield device
            yield from walk(device.get("pci_bridge", {}).get("devices", []))

    async with asyncio.timeout(60):
        while True:
            (root,) = await node.manager.require_running(100).monitor.execute("query-pci")
            devices = list(walk(root["devices"]))
            bridges = (each["pci_bridge"]["bus"] for each in devices if "pci_bridge" in each)
            if all(0 < bus["secondary"] <= bus["subordinate"] < 255 for bus in bridges):
                named = (each for each in devices if each["qdev_id"])
                return {each["qdev_id"]: "{bus:02x}:{slot:02x}.{function}".format(**each) for each in named}
            await asyncio.sleep(0.02)  # no event tells that the firmware has numbered the buses


async def started(world: World, text: str) -> Node:
    await world.shared.write(PATH, text)
    await world.nodes["n1"].manager.start(100, log_line=world.log.line)
    return world.nodes["n1"]


@needs_qemu
@pytest.mark.parametrize(("machine", "setting"), LISTINGS)
async def test_qemu_shows_these_addresses(world: World, machine: str, setting: str) -> None:
    node, words = await started(world, f"machine: {machine}\n{setting}{TYPICAL}"), LISTINGS[machine, setting]
    assert await lspci(node) == dict(re.findall(r"(\S+)\s+(\S+)", words))


@needs_qemu
async def test_passed_devices_and_a_users_arguments_leave_the_cards_on_bus_6(world: World) -> None:
    text = f"machine: q35\n{PVE}{TYPICAL}"
    config, extras = VmConfig.parse(100, text), Extras()
    for number in (0, 3, 4, 15):
        port, arguments = layout.express_port(config, number)
        extras.arguments += [*itertools.chain(*arguments), "-device", f"pci-testdev,id=p{number},bus={port}"]
    for key in ("hostpci0", "virtiofs0"):
        place = extras.place(config, key)
        extras.arguments += ["-device", f"pci-testdev,id={key},{place}"]
    node = await started(
        world, f"{text}args: -device usb-kbd,bus=ehci.0,port=2 {shlex.join(extras.arguments)}\n"
    )
    expected = {"p0": "01:00.0", "p3": "04:00.0", "hostpci0": "06:10.0", "net0": "06:12.0"}
    assert (await lspci(node)).items() >= {**expected, "virtioscsi0": "09:01.0"}.items()


@needs_qemu
@pytest.mark.parametrize(("machine", "scsihw"), [("pc", "virtio-scsi-pci"), ("q35", "virtio-scsi-single")])
async def test_hot_plugged_devices_have_the_places_of_a_start_and_migrate(
    world: World, machine: str, scsihw: str
) -> None:
    node = await started(world, f"memory: 32\nmachine: {machine}\n{PVE}scsihw: {scsihw}\nboot: order=ide2\n")
    await lspci(node)
    added = {"scsi1": "shared:0.001", "virtio7": "shared:0.001", "net7": "virtio=BC:24:11:00:00:02"}
    await Changes(node.manager, node.storages, node.unfinished).make(
        100, ConfigChange(added, frozenset()), who="root@pam"
    )
    assert not node.manager.registry.config(100).pending
    plugged = await lspci(node)
    assert {"scsihw0" if machine == "pc" else "virtioscsi1", "virtio7", "net7"} <= plugged.keys()
    await world.migration().run()
    assert await lspci(world.nodes["n2"]) == plugged
    monitor = world.nodes["n2"].manager.require_running(100).monitor
    assert await monitor.execute("qom-get", {"path": "scsi1", "property": "device_id"}) == "drive-scsi1"


# Names and arguments


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"scsi1: {DISK}", "id=scsi1,write-cache=on,device_id=drive-scsi1,"),
        (f"scsi1: {DISK},serial=mine", "id=scsi1,write-cache=on,serial=mine,bootindex"),
        (f"scsi1: {DISK}\nscsihw: virtio-scsi-pci", "scsi-hd,bus=scsihw0.0,channel=0,scsi-id=0,lun=1,"),
        (f"machine: q35\nide2: {CD}", "ide-cd,bus=ide.1,id=ide2"),
        ("usb0: spice\nvga: qxl", "qemu-xhci,id=xhci,bus=pci.1,addr=0x1b,"),
        ("machine: q35", "usb-tablet,id=tablet,bus=ehci.0,port=1 "),
    ],
)
def test_devices_have_the_names_of_proxmox_ve(text: str, expected: str) -> None:
    assert expected in " ".join(build(f"{PVE}{text}\n")) + " "


@pytest.mark.parametrize("bus", ["ehci.0", "ich9-pcie-port-2"])
def test_arguments_that_need_the_other_layout_name_the_setting(bus: str) -> None:
    text = f"machine: q35\nargs: -device some,bus={bus},port=2"
    with pytest.raises(GuestConfigError, match=f"run 'qm set 100 --{KEY} pve', or remove"):
        build(f"{text}\n")
    build(f"{text}\n{PVE}")
    build(f"{text} -device mine,id={bus.removesuffix('.0')}\n")


def test_passed_devices_with_an_unconfirmed_address_are_named() -> None:
    text = "hostpci1: 01:00\nhostpci2: 02:00\nhostpci3: 03:00,pcie=1\nhostpci4: 04:00,pcie=1\n"
    assert [line[:8] for line in layout.uncertain(VmConfig.parse(100, text))] == ["hostpci2", "hostpci4"]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("ostype: win10\n", ["pc-i440fx-VERSION"]),
        ("ostype: win11\nmachine: q35,viommu=intel\n", ["pc-q35-VERSION,viommu=intel"]),
        ("ostype: win11\nmachine: pc-q35-9.2+pve1\n", []),
        ("ostype: l26\n", []),
    ],
)
def test_windows_without_a_machine_version_is_named(text: str, advice: list[str]) -> None:
    warnings = layout.uncertain(VmConfig.parse(100, text))
    assert [line.partition("--machine ")[2].partition("'")[0] for line in warnings] == advice


# The setting

FOREIGN = (
    "#notes\nmachine: q35\nmemory: 32\nparent: a\n\n[PENDING]\ncores: 2\n\n[special:cloudinit]\nname: x\n\n"
    "[a]\n#before\nmachine: q35\nmemory: 32\nsnaptime: 5\n"
)


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_moving_in_marks_the_guest_and_its_snapshots_and_changes_nothing_else(end: str) -> None:
    marked = moved_in(VmConfig.parse(100, FOREIGN.replace("\n", end)))
    assert marked.document.render() == FOREIGN.replace("q35\n", f"q35\n{PVE}").replace("\n", end)
    assert moved_in(marked) == marked and not marked.faults
    chosen = VmConfig.parse(100, f"{KEY}: kvorum\n")
    assert moved_in(chosen) == chosen


def test_clones_snapshots_and_rollbacks_keep_the_setting() -> None:
    config = moved_in(VmConfig.parse(100, FOREIGN))
    config = tree.taken(tree.begun(config, "b", 6, ""), "b", {})
    later = [tree.rolled_back(config, name, "") for name in "ab"]
    later += [clone_of(config, CloneOptions(100, 101, snapshot=name), "") for name in ("", "a", "b")]
    assert all(each.text(KEY) == "pve" for each in later)


def test_a_mistyped_setting_prevents_the_start() -> None:
    for line in (f"{KEY}: proxmox", f"{KEY} pve", "Machine.Layout: pve", "machine.layouts: pve"):
        with pytest.raises(GuestConfigError, match="can't start"):
            build(f"{line}\n")


@needs_qemu
async def test_only_a_newly_copied_file_gets_a_warning(world: World) -> None:
    manager, text = world.nodes["n1"].manager, "memory: 32\nmeta: creation-qemu=8.1.5,ctime=1712345678\n"

    async def write(vmid: int, text: str) -> None:
        await world.shared.write(manager.registry.path(vmid), text)

    await write(101, text)
    await attach_all(manager)
    await manager.registry.create(VmConfig.parse(102, text), "root@pam")
    await write(103, "memory: 32\n")
    await write(104, text + PVE)
    copied_files = manager.runner(GuestType.VM).copied_files
    assert not any(copied_files.warning(manager.registry.config(vmid)) for vmid in range(101, 105))
    await started(world, text)
    assert re.match(f"WARN: .* run 'qm set 100 --{KEY} pve'", world.log.lines[0])
