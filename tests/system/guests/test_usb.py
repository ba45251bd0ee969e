"""Tests that guests get the node's USB devices as these come and go. The kernel is a fake, QEMU is real."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from command_lines import FACTS
from fake_hardware import Hardware, emulate_usb
from memory_store import MemoryStore
from skips import require_qemu
from three_nodes import until

from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.vm import device_problems, usb_watch
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.gate import gate as gate_module
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.hardware import Usb
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.vm.machine import usb
from kvorum.guests.vm.machine.commandline import Wiring, command_line, socket_names
from kvorum.guests.vm.machine.devices.usb import Port, look_at

STICK, KEY = "1a86:55d4", "1050:0407"


class Node(Hardware):
    """A node with its guests and its watch."""

    def __init__(self, root: Path, node: guests_world.Node) -> None:
        super().__init__(root / "host")
        self.node, self.lines = node, list[str]()
        self._build()

    def _build(self) -> None:
        self.manager = self.node.manager
        self.host = self.manager.starter.host_devices
        self.connect(self.host.sysfs)
        self.watch = usb_watch.UsbWatch(self.manager)

    async def restart_daemon(self) -> None:
        # Without any monitor, QEMU 7.2 closes the descriptors that no device uses, as the tablet doesn't.
        monitor = await Monitor.connect("VM 100", str(self.manager.starter.files.path(100, "mon")), 60)
        await self.manager.detach()
        self.node.rebuild()
        self._build()
        await attach_all(self.manager)
        await monitor.close()

    async def start(self, vmid: int, value: str) -> None:
        text = f"memory: 32\nvga: none\nusb0: {value}\n"
        await self.node.store.write(f"nodes/n1/qemu-server/{vmid}.conf", text)
        await self.manager.start(vmid, log_line=self.lines.append)

    def holders(self, port: str) -> list[int]:
        """Returns the guests whose QEMU has the device's file open."""

        def has_it(pid: int) -> bool:
            links = Path(f"/proc/{pid}/fd").iterdir()
            return any(os.path.realpath(link) == str(self.usb_file(port)) for link in links)

        return [guest.vmid for guest in self.manager.all_running() if has_it(guest.process.pid)]

    async def problems(self) -> list[str]:
        return [each.message for each in await device_problems.find(self.manager) if "VM" in each.message]


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    require_qemu()
    emulate_usb(monkeypatch)
    monkeypatch.setattr(usb_watch, "RETRY_S", 3600)
    node = Node(
        tmp_path, guests_world.Node("n1", tmp_path, MemoryStore("n1"), await guests_world.qemu_facts())
    )
    await node.node.store.write("mapping/usb.cfg", f"zigbee\n\tmap node=n1,id={STICK}\n")
    yield node
    await node.node.close()
    node.close()


@pytest.mark.parametrize("value", [f"host={STICK}", "host=1-2", "mapping=zigbee"])
async def test_a_guest_starts_without_its_device_and_gets_it_whenever_it_appears(
    node: Node, value: str
) -> None:
    async with cancelled_on_exit(asyncio.create_task(node.watch.run())):
        await node.start(100, value)
        guest = node.manager.require_running(100)
        (warning,) = (line for line in node.lines if line.startswith("WARN: usb0: USB device"))
        assert warning.endswith("node 'n1'; VM 100 gets the device when it appears")
        assert [text.startswith("VM 100 runs without usb0") for text in await node.problems()] == [True]
        for _ in range(2):
            node.add_usb("1-2", STICK)
            await until(lambda: not guest.lacks)
            assert node.holders("1-2") == [100] and not await node.problems()
            node.remove_usb("1-2")
            await until(lambda: guest.lacks)
            assert await look_at(guest, "usb0") is Port.EMPTY
        await node.manager.stop(100)
        assert not await node.problems(), "a missing device does not keep the guest from starting"


async def test_a_port_follows_a_stick_that_changes_its_ids_also_while_no_daemon_runs(node: Node) -> None:
    node.add_usb("1-2", "1a6e:089a")
    await node.start(100, "host=1-2")
    assert node.holders("1-2") == [100] and not any("usb0" in line for line in node.lines)
    node.remove_usb("1-2")
    node.add_usb("1-2", "18d1:9302")
    await node.restart_daemon()
    async with cancelled_on_exit(asyncio.create_task(node.watch.run())):
        await until(lambda: node.holders("1-2") == [100])


async def test_a_connected_device_is_left_alone(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.add_usb("1-2", STICK)
    await node.start(100, f"host={STICK}")
    await node.restart_daemon()
    node.add_usb("1-3", STICK)
    monkeypatch.delattr(usb_watch, "replug")
    assert await node.watch.connect_all() and not await node.problems()


async def test_one_of_two_waiting_guests_gets_the_device_and_keeps_it_over_a_replug(node: Node) -> None:
    await node.start(101, f"host={STICK}")
    await node.start(102, "mapping=zigbee")
    node.add_usb("1-2", STICK)
    await node.watch.connect_all()
    assert node.holders("1-2") == [101]
    assert await node.problems() == [
        "VM 102 runs without usb0: the USB device on port 1-2 is in use by a VM."
    ]
    with pytest.raises(KvorumError, match="VM 100: usb0: the USB device on port 1-2 is in use by a VM"):
        await node.start(100, "host=1-2")
    node.remove_usb("1-2")
    await node.start(100, "host=1-2")
    node.add_usb("1-2", STICK)
    await node.watch.connect_all()
    assert node.holders("1-2") == [101]
    await node.manager.stop(101)
    await node.watch.connect_all()
    assert node.holders("1-2") == [100]


async def test_a_waiting_guest_does_not_get_the_device_of_one_that_is_busy_or_restarts(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gate_module, "BUSY_WAIT_S", 0)
    await node.start(101, f"host={STICK}")
    await node.start(102, "host=1-2")
    node.add_usb("1-2", STICK)
    await node.watch.connect_all()
    async with node.manager.gate.hold(Operation(Kind.SNAPSHOT, 101, Origin.USER)):
        node.remove_usb("1-2")
        node.add_usb("1-2", STICK)
        assert not await node.watch.connect_all() and not node.holders("1-2")
    await node.watch.connect_all()
    assert node.holders("1-2") == [101]
    await node.manager.stop(101)
    async with node.manager.gate.hold(Operation(Kind.START, 101, Origin.USER)):
        assert not await node.watch.connect_all() and not node.holders("1-2")
    await node.manager.start(101)
    assert await node.watch.connect_all() and node.holders("1-2") == [101]


async def test_a_guest_that_has_taken_a_free_device_at_its_start_keeps_it_over_a_replug(node: Node) -> None:
    node.add_usb("1-2", STICK)
    await node.start(101, f"host={STICK}")
    await node.watch.connect_all()
    node.remove_usb("1-2")
    node.add_usb("1-2", STICK)
    await node.start(102, "host=1-2")
    await node.watch.connect_all()
    node.remove_usb("1-2")
    node.add_usb("1-2", STICK)
    await node.watch.connect_all()
    assert node.holders("1-2") == [102]


async def test_a_guest_gets_no_device_that_the_node_uses_and_no_hub(node: Node) -> None:
    await node.start(100, "host=1-2")
    node.add_usb("1-2", "05e3:0610", code="09")
    await node.watch.connect_all()
    assert not node.holders("1-2") and "USB port 1-2 of node 'n1' has a hub" in (await node.problems())[0]
    node.remove_usb("1-2")
    disk = node.put(node.add_usb("1-2", "0951:1666") / "block/sda/dev", "8:0").parent
    node.link("sys/class/block/sda", disk)
    volume = node.add_layer("dm-0", "253:0", disk, dm_name="a-b")
    node.put("proc/self/mountinfo", "1 0 253:0 / /srv rw - ext4 /dev/mapper/a-b rw")
    await node.watch.connect_all()
    assert not node.holders("1-2") and "its disk /dev/dm-0 is mounted at /srv" in (await node.problems())[0]
    node.put("proc/self/mountinfo")
    await node.watch.connect_all()
    assert node.holders("1-2") == [100] and not volume.exists()


async def test_a_busy_guest_gets_its_device_afterwards(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await node.start(100, "host=1-2")
    node.add_usb("1-2", STICK)
    async with node.manager.gate.hold(Operation(Kind.SNAPSHOT, 100, Origin.USER)):
        with monkeypatch.context() as patch:
            patch.setattr(gate_module, "BUSY_WAIT_S", 0)
            assert not await node.watch.connect_all() and not node.holders("1-2")
    assert await node.watch.connect_all() and node.holders("1-2") == [100]


async def test_a_running_guest_takes_settings_for_missing_devices(node: Node) -> None:
    await node.node.store.write("nodes/n1/qemu-server/100.conf", "memory: 32\nvga: none\n")
    await node.manager.start(100)
    changes = Changes(node.manager, node.node.storages, node.node.unfinished)
    async with cancelled_on_exit(asyncio.create_task(node.watch.run())):
        for settings in ({"usb0": "host=1-2"}, {"usb0": "host=1-3", "usb1": f"host={KEY}"}):
            await changes.make(100, ConfigChange(settings), who="root@pam", log_line=node.lines.append)
        assert node.lines[-1].startswith(f"WARN: usb1: USB device {KEY} is not connected")
        assert not node.manager.registry.config(100).pending and len(await node.problems()) == 2
        for port, ids in (("1-2", STICK), ("1-3", STICK), ("1-4", KEY)):
            node.add_usb(port, ids)
        await until(lambda: not node.manager.require_running(100).lacks)
    assert [node.holders(port) for port in ("1-2", "1-3", "1-4")] == [[], [100], [100]]


async def test_a_device_that_qemu_refuses_leaves_an_empty_port(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.start(100, "host=1-2")
    node.add_usb("1-2", STICK)
    monkeypatch.setattr(usb, "device", lambda key: f"nothing,id={key}")
    await node.watch.connect_all()
    assert await look_at(node.manager.require_running(100), "usb0") is Port.EMPTY
    assert not node.holders("1-2") and "QEMU refused 'device_add'" in (await node.problems())[0]


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (f"host={STICK}", f"several USB devices {STICK}; choose one by its port: host=1-2, host=1-3"),
        ("mapping=other", "USB mapping 'other' does not exist"),
    ],
)
async def test_a_setting_that_names_no_single_device_keeps_the_guest_off(
    node: Node, value: str, message: str
) -> None:
    node.add_usb("1-2", STICK)
    node.add_usb("1-3", STICK)
    with pytest.raises(KvorumError, match=message):
        await node.start(100, value)
    assert (await node.problems())[0].startswith("VM 100 can't start with usb0")


@pytest.mark.parametrize("value", [f"host={KEY}", "0x1050:0x0407,usb3=1", "host=2-1.3"])
async def test_a_device_is_found_by_its_ids_or_its_port(node: Node, value: str) -> None:
    node.add_usb("1-2", STICK)
    node.add_usb("2-1.3", KEY)
    descriptor = await node.host.open_usb(Usb.parse(value))
    assert Path(f"/proc/self/fd/{descriptor}").readlink() == node.usb_file("2-1.3")
    assert not os.get_inheritable(descriptor)
    os.close(descriptor)


def test_devices_have_a_controller_of_their_own_and_one_port_each() -> None:
    config = VmConfig.parse(100, "memory: 64\nvga: none\nusb2: host=1-4\nusb10: host=2-1.3\n")
    sockets = {name: 10 + index for index, name in enumerate(socket_names(config))}
    line = command_line(config, FACTS, Wiring(sockets, usb_fds={"usb2": 40, "usb10": 41}))
    at = line.index(usb.controller(config))
    assert line[at - 1 :] == [
        "-device", usb.controller(config),
        "-add-fd", "fd=40,set=902,opaque=usb2",
        "-device", "usb-host,id=usb2,bus=xhci.0,port=3,hostdevice=/dev/fdset/902",
        "-add-fd", "fd=41,set=910,opaque=usb10",
        "-device", "usb-host,id=usb10,bus=xhci.0,port=11,hostdevice=/dev/fdset/910",
    ]  # fmt: skip
    assert usb.controller(config) not in command_line(
        VmConfig.parse(100, "memory: 64\n"), FACTS, Wiring(sockets)
    )


@pytest.mark.parametrize(
    "text", ["host=1", "mapping=a,host=1-2", "host=1-2,usb3=maybe", "port=3", "1-2.", ""]
)
def test_a_wrong_value_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        Usb.parse(text)


@pytest.mark.parametrize("text", ["usb0: spice\nusb1: host=1-2\n", "usb0: host=1-2\nusb1: spice\n"])
def test_devices_that_were_not_opened_are_left_out_beside_spice_ports(text: str) -> None:
    """An offline migration and ``qm showcmd`` open no USB devices."""
    line = " ".join(usb.arguments(VmConfig.parse(100, f"vga: qxl\n{text}"), {}))
    assert "usb-redir" in line and "usb-host" not in line
