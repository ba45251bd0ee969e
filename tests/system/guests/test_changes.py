"""Tests changing the settings of running guests, with real QEMUs.

The guests have no operating system, so they never confirm the removal of a device.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any
from unittest.mock import ANY, AsyncMock

import guests_world
import pytest
from fake_hardware import Hardware, emulate_usb
from guests_world import MemoryStore, Node
from skips import needs_qemu
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import Conflict, OutcomeUnknown, ParameterError
from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.vm.methods.disks import ImportParameters, import_disk
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.vm.machine import plug
from kvorum.storage import Storages

pytestmark = needs_qemu
BASE = (
    "memory: 32\nvga: none\nscsihw: virtio-scsi-pci\nide2: none,media=cdrom\nnet0: virtio=BC:24:11:00:00:01\n"
)


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr("kvorum.guests.vm.machine.plug.UNPLUG_DEADLINE_S", 0.3)
    node = Node("n1", tmp_path, MemoryStore("n1"), await guests_world.qemu_facts())
    await node.store.write("nodes/n1/qemu-server/100.conf", BASE)
    yield node
    await node.close()


async def change(node: Node, changes: dict[str, str], *delete: str, **options: object) -> None:
    changer = Changes(node.manager, node.storages, node.unfinished)
    await changer.make(100, ConfigChange(changes, frozenset(delete), **options), who="root@pam")  # type: ignore[arg-type]


def config(node: Node) -> VmConfig:
    current: VmConfig = node.manager.registry.config(100)
    return current


async def devices(node: Node) -> set[str]:
    monitor = node.manager.require_running(100).monitor
    children = await monitor.execute("qom-list", {"path": "/machine/peripheral"})
    return {entry["name"] for entry in children if entry["type"].startswith("child<")}


def volumes(storages: Storages) -> list[object]:
    return list(storages.get("local").list_blocking(100))


async def test_disks_and_cards_are_plugged_while_the_guest_runs(node: Node) -> None:
    await node.manager.start(100)
    await change(node, {
        "scsi1": "local:0.01,format=qcow2", "virtio0": "local:0.01", "net1": "virtio=BC:24:11:00:00:02",
    })  # fmt: skip
    assert {"virtioscsi0", "scsi1", "virtio0", "net1"} <= await devices(node)
    assert not config(node).pending
    assert {"scsi1", "virtio0", "net1"} <= config(node).settings.keys()
    blocks = await node.manager.require_running(100).monitor.execute(
        "query-named-block-nodes", {"flat": True}
    )
    assert {"drive-scsi1", "drive-virtio0"} <= {block["node-name"] for block in blocks}


async def test_a_hot_plugged_guest_matches_a_new_command_line(node: Node) -> None:
    """Hot-plugged devices must have the same addresses as after a restart, or the guest could not migrate."""
    await node.manager.start(100)
    await change(node, {"scsi1": "local:0.01", "virtio3": "local:0.01", "net2": "e1000=BC:24:11:00:00:02"})
    plugged = await _addresses(node)
    await node.manager.stop(100)
    await node.manager.start(100)
    assert await _addresses(node) == plugged


@pytest.fixture
def refuse_command(monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], None]:
    """Returns a function ``refuse(wanted, name)`` that makes QEMU report a locked volume.

    QEMU then refuses the command ``refused_command`` whenever its arguments contain ``name``.
    """
    execute = Monitor.execute

    def refuse(refused_command: str, name: str) -> None:
        async def refusing_execute(self: Monitor, command: str, arguments: Any = None, **more: Any) -> Any:
            if command == refused_command and name in str(arguments):
                raise QmpError(f"VM 100: QEMU refused '{refused_command}': Failed to get \"write\" lock")
            return await execute(self, command, arguments, **more)

        monkeypatch.setattr(Monitor, "execute", refusing_execute)

    return refuse


CARD = "virtio=BC:24:11:00:00:01,bridge=vmbr0"


async def start_with_tap(node: Node, monkeypatch: pytest.MonkeyPatch, settings: str = "") -> AsyncMock:
    """Starts a guest with the network card ``CARD``. Returns the mock that changes the card's tap."""
    await node.store.write(
        "nodes/n1/qemu-server/100.conf", f"memory: 32\nvga: none\nnet0: {CARD}\n{settings}"
    )
    await node.manager.start(100)
    change_link = AsyncMock()
    monkeypatch.setattr(node.manager.starter.resources, "change_link", change_link, raising=False)
    return change_link


@pytest.mark.parametrize("settings", ["", "hotplug: 0\n"])
async def test_the_hosts_side_of_a_card_changes_without_the_guests_help(
    node: Node, monkeypatch: pytest.MonkeyPatch, settings: str
) -> None:
    change_link = await start_with_tap(node, monkeypatch, settings)
    for card in (f"{CARD},rate=10", f"{CARD},tag=5", f"{CARD},trunks=6", CARD.replace("vmbr0", "vmbr1")):
        old = config(node).nics["net0"]
        await change(node, {"net0": card})
        assert config(node).settings["net0"] == card and not config(node).pending
        change_link.assert_awaited_with(100, "net0", old, config(node).nics["net0"])


@pytest.mark.parametrize("failing", ["tap", "cable"])
async def test_a_failed_change_of_the_hosts_side_is_undone_and_stays_pending(
    node: Node, monkeypatch: pytest.MonkeyPatch, refuse_command: Callable[[str, str], None], failing: str
) -> None:
    change_link = await start_with_tap(node, monkeypatch)
    if failing == "tap":
        change_link.side_effect = GuestError("the kernel refuses")
    else:
        refuse_command("set_link", "net0")
    with pytest.raises(ParameterError, match="the change is pending"):
        await change(node, {"net0": f"{CARD},tag=5"})
    assert config(node).settings["net0"] == CARD and "net0" in config(node).pending.changes
    assert [call.args[3].tag for call in change_link.await_args_list] == ([5] if failing == "tap" else [5, 0])


async def test_a_failed_change_is_taken_back_on_request(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    (await start_with_tap(node, monkeypatch)).side_effect = GuestError("the kernel refuses")
    with pytest.raises(ParameterError, match="the change was taken back"):
        await change(node, {"net0": f"{CARD},tag=5", "cores": "2"}, reverts_failed=True)
    assert config(node).settings["net0"] == CARD and config(node).pending.changes == {"cores": "2"}


async def test_a_disk_that_cannot_be_opened_adds_no_controller(
    node: Node, refuse_command: Callable[[str, str], None]
) -> None:
    await node.manager.start(100)
    refuse_command("blockdev-add", "scsi0")
    with pytest.raises(ParameterError, match="scsi0"):
        await change(node, {"scsi0": "local:0.01"})
    assert "virtioscsi0" not in await devices(node)


async def test_a_failed_disk_hotplug_removes_its_controller_and_io_thread(
    node: Node, refuse_command: Callable[[str, str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    released = []

    async def release(monitor: Monitor, device: str) -> None:
        released.append(device)

    monkeypatch.setattr("kvorum.guests.vm.machine.devices.plugging.unplug", release)
    await node.manager.start(100)
    refuse_command("device_add", "'scsi0'")
    with pytest.raises(ParameterError) as refused:
        await change(node, {"scsi0": "local:0.01"})
    assert released == ["virtioscsi0"]
    assert "stays" not in refused.value.errors["scsi0"]
    refuse_command("device_add", "'virtio0'")
    with pytest.raises(ParameterError):
        await change(node, {"virtio0": "local:0.01,iothread=1"})
    monitor = node.manager.require_running(100).monitor
    assert await monitor.execute("query-iothreads") == []


async def test_a_controller_that_the_guest_keeps_serves_the_next_disk(
    node: Node, refuse_command: Callable[[str, str], None]
) -> None:
    await node.manager.start(100)
    refuse_command("device_add", "'scsi0'")
    with pytest.raises(ParameterError) as refused:
        await change(node, {"scsi0": "local:0.01"})
    assert "virtioscsi0 stays in QEMU until the next start" in refused.value.errors["scsi0"]
    refuse_command("nothing", "")
    await change(node, {"scsi1": "local:0.01"})
    assert {"virtioscsi0", "scsi1"} <= await devices(node)


@pytest.fixture
def stand_in(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Connect USB devices, which are emulated tablets in QEMU."""
    hardware = Hardware(tmp_path / "host")
    for port, ids in (("1-2", "0951:1666"), ("1-3", "0951:1666"), ("1-4", "1050:0407")):
        hardware.add_usb(port, ids)
    emulate_usb(monkeypatch)


async def _fd_sets(node: Node) -> set[int]:
    fd_sets = await node.manager.require_running(100).monitor.execute("query-fdsets")
    return {fd_set["fdset-id"] for fd_set in fd_sets if fd_set["fds"]}


async def test_usb_devices_and_their_controller_are_plugged_as_on_a_new_command_line(
    node: Node, stand_in: None
) -> None:
    await node.manager.start(100)
    await change(node, {"usb1": "host=1-2"})
    await change(node, {"usb3": "host=1050:0407,usb3=1"})
    assert not config(node).pending and config(node).usbs.keys() == {"usb1", "usb3"}
    assert {"xhci", "usb1", "usb3"} <= await devices(node)
    assert await _fd_sets(node) == {901, 903}
    plugged = await _addresses(node), await _ports(node)
    await node.manager.stop(100)
    await node.manager.start(100)
    assert (await _addresses(node), await _ports(node)) == plugged


async def test_a_guest_keeps_a_usb_device_that_gets_another_name_but_never_gets_it_twice(
    node: Node, stand_in: None
) -> None:
    await node.manager.start(100)
    await change(node, {"usb0": "host=1-4"})
    await change(node, {"usb0": "host=1050:0407"})
    assert config(node).settings["usb0"] == "host=1050:0407" and await _fd_sets(node) == {900}
    with pytest.raises(ParameterError) as refused:
        await change(node, {"usb1": "host=1-4"})
    assert "is in use by a VM" in refused.value.errors["usb1"]


async def _ports(node: Node) -> list[str]:
    monitor = node.manager.require_running(100).monitor
    output = await monitor.execute("human-monitor-command", {"command-line": "info usb"})
    return sorted(
        line.partition("Port ")[2] for line in str(output).splitlines() if "xhci" in line or "usb" in line
    )


async def test_a_usb_device_is_removed_or_replaced_and_the_last_takes_its_controller_along(
    node: Node, stand_in: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "kvorum.guests.vm.machine.plug.UNPLUG_DEADLINE_S", 60
    )  # while QEMU does release devices
    await node.store.write("nodes/n1/qemu-server/100.conf", f"{BASE}usb0: host=1-2\nusb1: host=1-3\n")
    await node.manager.start(100)
    await change(node, {"usb1": "host=1-4"})
    assert config(node).settings["usb1"] == "host=1-4" and await _fd_sets(node) == {900, 901}
    await change(node, {}, "usb1")
    assert not config(node).pending and await _fd_sets(node) == {900}
    assert "usb1" not in await devices(node)
    monkeypatch.setattr("kvorum.guests.vm.machine.plug.UNPLUG_DEADLINE_S", 0.3)  # this guest never does
    with pytest.raises(ParameterError, match="xhci: the guest did not release the device"):
        await change(node, {}, "usb0")
    assert {"xhci", "usb0"} <= await devices(node) and config(node).pending.delete.keys() == {"usb0"}


async def test_a_usb_device_that_qemu_does_not_take_is_pending_and_leaves_nothing(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The test passes a plain file as the USB device, so that QEMU itself rejects it."""
    monkeypatch.setattr("kvorum.guests.vm.machine.devices.plugging.unplug", _at_once)
    await node.manager.start(100)
    Hardware(tmp_path / "host").add_usb("1-2", "0951:1666")
    before = len(list(Path("/proc/self/fd").iterdir()))
    with pytest.raises(ParameterError) as refused:
        await change(node, {"usb0": "host=1-2"})
    assert "QEMU refused 'device_add'" in refused.value.errors["usb0"]
    assert await _fd_sets(node) == set() and config(node).pending.changes.keys() == {"usb0"}
    assert len(list(Path("/proc/self/fd").iterdir())) == before


async def _at_once(monitor: Monitor, device: str) -> None:
    return


async def _addresses(node: Node) -> dict[str, object]:
    monitor = node.manager.require_running(100).monitor
    (bus,) = await monitor.execute("query-pci")
    return {device["qdev_id"]: device["slot"] for device in bus["devices"] if device["qdev_id"]}


async def test_a_cd_is_changed_while_the_guest_runs(node: Node) -> None:
    images = node.storages.get("local").root / "template" / "iso"
    images.mkdir(parents=True)
    (images / "a.iso").write_bytes(bytes(2048))
    await node.manager.start(100)
    monitor = node.manager.require_running(100).monitor
    for disk, inserted in (("local:iso/a.iso", True), ("none", False), ("local:iso/a.iso", True)):
        await change(node, {"ide2": f"{disk},media=cdrom"})
        (drive,) = [block for block in await monitor.execute("query-block") if block["qdev"] == "ide2"]
        assert ("inserted" in drive) is inserted
    assert not config(node).pending
    assert config(node).settings["ide2"] == "local:iso/a.iso,media=cdrom,size=2K"


async def test_a_guest_that_closes_its_tray_meanwhile_gets_the_cd_all_the_same(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Firmware closes the CD tray while it looks for a boot device, which can happen during a CD change."""
    images = node.storages.get("local").root / "template" / "iso"
    images.mkdir(parents=True)
    (images / "a.iso").write_bytes(bytes(2048))
    execute, closed = Monitor.execute, list[str]()

    async def and_the_guest_closes(self: Monitor, command: str, arguments: Any = None, **more: Any) -> Any:
        if command in ("blockdev-insert-medium", "blockdev-remove-medium") and command not in closed:
            closed.append(command)
            await execute(self, "blockdev-close-tray", {"id": "ide2"})
        return await execute(self, command, arguments, **more)

    await node.manager.start(100)
    monkeypatch.setattr(Monitor, "execute", and_the_guest_closes)
    for disk in ("local:iso/a.iso", "none"):
        await change(node, {"ide2": f"{disk},media=cdrom"})
    assert closed == ["blockdev-insert-medium", "blockdev-remove-medium"]
    assert not config(node).pending and config(node).disks["ide2"].file == "none"


async def test_a_cable_is_unplugged_and_stays_so(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """QEMU can't report a link's state, so the test checks the commands that QEMU receives."""
    commands: list[object] = []
    execute = Monitor.execute

    async def spy(self: Monitor, command: str, arguments: Any = None, **more: Any) -> Any:
        if command == "set_link":
            commands.append((arguments["name"], arguments["up"]))
        return await execute(self, command, arguments, **more)

    monkeypatch.setattr(Monitor, "execute", spy)
    await node.manager.start(100)
    await change(node, {"net0": "virtio=BC:24:11:00:00:01,link_down=1"})
    assert commands == [("net0", False)]
    assert (bool(config(node).pending), config(node).nics["net0"].link_down) == (False, True)
    await node.manager.stop(100)
    await node.manager.start(100)
    assert commands == [("net0", False)] * 2, "a new QEMU has every cable plugged in"


async def test_changes_that_qemu_cannot_apply_wait_for_the_next_start(node: Node) -> None:
    await node.manager.start(100)
    await change(node, {"cores": "2", "name": "db", "sata0": "local:0.01"}, "vga")
    assert (config(node).cores, config(node).name) == (1, "db")
    assert set(config(node).pending.changes) == {"cores", "sata0"}
    await node.manager.stop(100)
    await node.manager.start(100)
    assert (config(node).cores, bool(config(node).pending)) == (2, False)
    assert {"sata0", "vga"} <= await devices(node)


async def test_a_device_that_the_guest_does_not_release_is_reported_and_stays_pending(node: Node) -> None:
    await change(node, {"scsi0": "local:0.01"})
    await node.manager.start(100)
    with pytest.raises(ParameterError) as caught:
        await change(node, {}, "net0", "scsi0")
    assert caught.value.errors.keys() == {"net0", "scsi0"}
    assert "did not release the device" in caught.value.errors["net0"]
    assert "scsi0" in config(node).settings
    assert {"net0", "scsi0"} <= await devices(node)
    await node.manager.stop(100)
    await node.manager.start(100)
    assert not {"scsi0", "net0"} & await devices(node)
    assert "unused0" in config(node).settings


async def test_a_disk_with_a_pending_deletion_exists_until_it_applies(node: Node) -> None:
    await change(node, {"sata0": "local:0.01"})
    await node.manager.start(100)
    await change(node, {}, "sata0", destroy=True)
    assert len(volumes(node.storages)) == 1
    await node.manager.stop(100)
    await node.manager.start(100)
    assert volumes(node.storages) == []
    assert not {"sata0", "unused0"} & config(node).settings.keys()


async def test_deleting_an_unused_setting_destroys_its_volume(node: Node) -> None:
    await change(node, {"scsi0": "local:0.01"})
    await change(node, {}, "scsi0")
    assert len(volumes(node.storages)) == 1
    await change(node, {}, "unused0")
    assert volumes(node.storages) == []


async def test_a_pending_change_can_be_reverted(node: Node) -> None:
    await node.manager.start(100)
    await change(node, {"sata0": "local:0.01", "cores": "2"})
    await change(node, {}, revert=frozenset({"sata0", "cores"}))
    assert not config(node).pending
    assert "unused0" in config(node).settings, "its volume was made already, and is not lost"


async def test_a_daemon_that_dies_after_a_hotplug_leaves_the_change_pending(node: Node) -> None:
    await node.manager.start(100)
    node.store.failures = [None, OutcomeUnknown("the daemon is gone")]
    with pytest.raises(OutcomeUnknown):
        await change(node, {"net1": "virtio=BC:24:11:00:00:02"})
    assert "net1" in config(node).pending.changes
    await node.manager.stop(100)
    await node.manager.start(100)
    assert "net1" in await devices(node)


async def test_a_change_that_conflicts_with_another_is_refused(node: Node) -> None:
    before = config(node)
    await node.store.write("nodes/n1/qemu-server/100.conf", BASE + "cores: 2\n")
    with pytest.raises(Conflict):
        await node.manager.registry.replace(before, before.edit({"cores": "3"}), who="root@pam")


async def test_a_setting_can_not_be_set_and_dropped_at_once(node: Node) -> None:
    with pytest.raises(ParameterError, match="cores"):
        await change(node, {"cores": "2"}, "cores")
    with pytest.raises(ParameterError, match="cores"):
        await change(node, {"cores": "2"}, revert=frozenset({"cores"}))


async def grow(node: Node, key: str, size: str) -> None:
    await Changes(node.manager, node.storages, node.unfinished).grow(100, key, size, who="root@pam")


async def length(node: Node, key: str) -> int:
    volume = config(node).disks[key].volume
    return int(await node.storages.of(volume).size(volume))


@pytest.mark.parametrize("running", [False, True])
@pytest.mark.parametrize("format", ["qcow2", "raw"])
async def test_a_disk_grows_to_an_absolute_or_by_a_relative_size(
    node: Node, running: bool, format: str
) -> None:
    await change(node, {"scsi0": f"local:0.01,format={format},discard=on"})
    if running:
        await node.manager.start(100)
    await grow(node, "scsi0", "16M")
    assert await length(node, "scsi0") == 16 << 20
    await grow(node, "scsi0", "+1.5M")
    assert await length(node, "scsi0") == 35 << 19
    assert config(node).disks["scsi0"].options == {"discard": "on", "size": "17920K"}


async def test_a_disk_never_shrinks(node: Node) -> None:
    await change(node, {"scsi0": "local:0.01"})
    with pytest.raises(GuestError, match="shrinking disks is not supported"):
        await grow(node, "scsi0", "1M")
    with pytest.raises(GuestError, match="CD drive"):
        await grow(node, "ide2", "1G")


async def test_an_outdated_recorded_size_is_corrected(node: Node) -> None:
    """The daemon died after it had enlarged the disk, but before it wrote the size to the configuration."""
    await change(node, {"scsi0": "local:0.01"})
    volume = config(node).disks["scsi0"].volume
    await node.storages.of(volume).grow(volume, 16 << 20)
    await grow(node, "scsi0", "+0")
    assert config(node).disks["scsi0"].options["size"] == "16M"


async def test_a_limit_holds_from_the_start_and_changes_while_the_guest_runs(node: Node) -> None:
    await change(node, {"scsi0": "local:0.01,iops=100"})
    await node.manager.start(100)
    assert await _limit(node, "iops") == 100
    volume = config(node).disks["scsi0"].volume
    await change(node, {"scsi0": f"{volume},mbps=2"})
    assert (await _limit(node, "iops"), await _limit(node, "bps")) == (0, 2 << 20)
    assert not config(node).pending


async def _limit(node: Node, name: str) -> int:
    blocks = await node.manager.require_running(100).monitor.execute("query-block")
    (block,) = [block for block in blocks if block["qdev"].endswith("scsi0")]
    return int(block["inserted"][name])


async def cpus(node: Node) -> int:
    return len(await node.manager.require_running(100).monitor.execute("query-cpus-fast"))


async def modules(node: Node) -> list[str]:
    dimms = await node.manager.require_running(100).monitor.execute("query-memory-devices")
    return [device["data"]["id"] for device in dimms]


PLUGGABLE = "memory: 1024\nvga: none\nhotplug: cpu,memory\nsockets: 2\ncores: 2\nvcpus: 1\n"


async def test_hot_plugged_cpus_and_memory_match_a_new_command_line(
    node: Node,
) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", PLUGGABLE)
    await node.manager.start(100)
    await change(node, {"vcpus": "3", "memory": "2048"})
    assert (await cpus(node), await modules(node)) == (3, ["dimm0", "dimm1"])
    assert not config(node).pending
    monitor = node.manager.require_running(100).monitor
    positions = [cpu["props"] for cpu in await monitor.execute("query-cpus-fast")]
    memory = [device["data"]["addr"] for device in await monitor.execute("query-memory-devices")]
    await node.manager.stop(100)
    await node.manager.start(100)
    monitor = node.manager.require_running(100).monitor
    assert [cpu["props"] for cpu in await monitor.execute("query-cpus-fast")] == positions
    assert [d["data"]["addr"] for d in await monitor.execute("query-memory-devices")] == memory


async def test_a_guest_that_keeps_cpus_and_memory_has_them_until_its_next_start(node: Node) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", PLUGGABLE + "numa: 1\n")
    await node.manager.start(100)
    await change(node, {"vcpus": "2", "memory": "1536"})
    with pytest.raises(
        ParameterError, match="the VM keeps its 2 CPUs, because QEMU can't remove a CPU without KVM"
    ):
        await change(node, {"vcpus": "1"})
    with pytest.raises(ParameterError, match="dimm0: the guest did not release the device"):
        await change(node, {"memory": "1024"})
    assert (await cpus(node), await modules(node)) == (2, ["dimm0"])
    assert (config(node).cpus, config(node).memory_mib) == (2, 1536)
    assert dict(config(node).pending.changes) == {"memory": "1024", "vcpus": "1"}


async def test_memory_that_does_not_fit_the_modules_stays_pending(node: Node) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", PLUGGABLE)
    await node.manager.start(100)
    with pytest.raises(ParameterError, match=r"1300 MiB is not possible with .* set 1536 MiB"):
        await change(node, {"memory": "1300"})
    with pytest.raises(ParameterError, match="at most 4 CPUs; 5 CPUs need a restart"):
        await change(node, {"vcpus": "5"})


async def test_affinity_and_limits_change_while_the_guest_runs(node: Node) -> None:
    await node.manager.start(100)
    pid = node.manager.require_running(100).record.pid
    await change(node, {"affinity": "0", "cpulimit": "0.5", "cpuunits": "50"})
    assert not config(node).pending
    assert os.sched_getaffinity(pid) == {0}


@pytest.mark.parametrize("running", [False, True])
async def test_the_volumes_of_a_protected_guest_are_not_deleted(node: Node, running: bool) -> None:
    await change(node, {"sata0": "local:0.01", "sata1": "local:0.01", "protection": "1"})
    await change(node, {}, "sata1")
    if running:
        await node.manager.start(100)
    before = config(node).document.render()
    with pytest.raises(GuestError, match="can't remove sata0 of VM 100 - protection mode enabled"):
        await change(node, {}, "sata0", destroy=True)
    with pytest.raises(GuestError, match="can't remove unused0 of VM 100 - protection mode enabled"):
        await change(node, {}, "unused0")
    assert config(node).document.render() == before
    assert len(volumes(node.storages)) == 2


@pytest.mark.parametrize("protected_while", ["running", "stopped"])
async def test_a_pending_deletion_keeps_the_volume_once_the_guest_is_protected(
    node: Node, protected_while: str
) -> None:
    await change(node, {"sata0": "local:0.01"})
    await node.manager.start(100)
    await change(node, {}, "sata0", destroy=True)
    if protected_while == "stopped":
        await node.manager.stop(100)
    await change(node, {"protection": "1"})
    await node.manager.stop(100)
    await node.manager.start(100)
    assert len(volumes(node.storages)) == 1
    assert {"sata0", "unused0"} & config(node).settings.keys() == {"unused0"}


@pytest.mark.parametrize("user", ["snapshot", "guest"])
async def test_a_pending_deletion_keeps_a_volume_that_is_still_needed(node: Node, user: str) -> None:
    await change(node, {"sata0": "local:0.01"})
    drive = f"sata0: {config(node).settings['sata0']}\n"
    text = f"{BASE}{drive}\n[PENDING]\ndelete: !sata0\n"
    if user == "snapshot":
        text += f"\n[before]\n{drive}"
    else:
        await node.store.write("nodes/n1/qemu-server/101.conf", drive)
    await node.store.write("nodes/n1/qemu-server/100.conf", text)
    await node.manager.start(100)
    assert len(volumes(node.storages)) == 1
    assert {"sata0", "unused0"} & config(node).settings.keys() == {"unused0"}


async def test_a_disk_that_is_imported_into_a_running_guest_is_plugged_or_pending(
    node: Node, tmp_path: Path
) -> None:
    await change(node, {"sata0": "local:0.01"})
    await node.manager.start(100)
    in_use, image = config(node).settings["sata0"], tmp_path / "image.raw"
    image.write_bytes(bytes(1 << 20))
    ctx = Context(node.store, node.services, Identity("root@pam"), Everything())
    for key in ("sata0", "scsi1"):
        params = {"node": "n1", "vmid": 100, "source": str(image), "storage": "local", "format": "raw"}
        work = await import_disk(ctx, ImportParameters.model_validate({**params, "target-disk": key}))
        await work.run(guests_world.Lines())
    assert config(node).settings["sata0"] == in_use
    assert "sata0" in config(node).pending.changes
    assert "scsi1" in await devices(node)


async def test_deleting_the_balloon_target_gives_the_guest_all_its_memory(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", BASE + "balloon: 16\n")
    await node.manager.start(100)
    monitor = node.manager.require_running(100).monitor
    execute = AsyncMock(wraps=monitor.execute)
    monkeypatch.setattr(monitor, "execute", execute)
    await change(node, {}, "balloon")
    execute.assert_any_await("balloon", {"value": 32 << 20}, deadline_s=ANY)
    assert "balloon" not in config(node).settings and not config(node).pending


@pytest.mark.parametrize(
    ("accelerator", "releases", "cpus_left", "message"),
    [
        ("kvm", True, 2, "keeps its 2 CPUs"),
        ("kvm", False, 3, "now has 3 CPUs instead of 4"),
        ("tcg", True, 3, "now has 3 CPUs instead of 4"),
    ],
)
async def test_a_failed_cpu_hotplug_is_undone_or_names_the_real_number(
    monkeypatch: pytest.MonkeyPatch, accelerator: str, releases: bool, cpus_left: int, message: str
) -> None:
    slots: list[dict[str, object]] = [{"type": "cpu", "props": {"core-id": n}} for n in range(4)]
    for number in (0, 1):
        slots[number]["qom-path"] = str(number)

    async def execute(command: str, arguments: Any = None) -> object:
        if command == "device_add":
            if arguments["core-id"] == 3:
                raise QmpError("no more CPUs")
            slots[arguments["core-id"]]["qom-path"] = str(arguments["core-id"])
        return [dict(slot) for slot in slots]

    async def unplug(monitor: Monitor, device: str) -> None:
        if not releases:
            raise GuestError("the guest refused")
        del slots[int(device)]["qom-path"]

    monkeypatch.setattr(plug, "unplug", unplug)
    monitor = AsyncMock(execute=execute)
    with pytest.raises(GuestError, match=f"{message}.*no more CPUs"):
        await plug.change_cpus(monitor, 4, accelerator)
    assert await plug.cpu_count(monitor) == cpus_left
