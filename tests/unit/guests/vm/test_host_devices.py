"""Tests which of a node's devices a guest gets, and that the node gets them back. The kernel is a fake."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from built import services_in
from driven_clock import hurry
from fake_hardware import Hardware
from memory_store import MemoryStore
from msgspec.structs import replace

from kvorum.core import programs
from kvorum.core.guest_errors import GuestError
from kvorum.core.paths import Paths
from kvorum.guests.model.obstacles import Mapped
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.hardware import Usb
from kvorum.guests.model.vm_config.passthrough import HostPci, Virtiofs
from kvorum.guests.vm.machine.devices import Extras, devices_of, virtiofs
from kvorum.guests.vm.passthrough import host_use, sysfs
from kvorum.guests.vm.passthrough.claims import Claim
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.storage.host.mount_table import Mounted

GPU, SOUND, OTHER = "0000:01:00.0", "0000:01:00.1", "0000:02:00.0"


class Node(Hardware):
    """A node with a GPU and its sound card in one group, and another device."""

    def __init__(self, root: Path) -> None:
        super().__init__(root / "host")
        self.store, self.given = MemoryStore("n1"), list[str]()
        self.paths = Paths.under(root)
        self.add("0000:00:01.0", 1, "8086:1901", "pcieport", "060400")
        self.add(GPU, 1)
        self.add(SOUND, 1, "10de:22bc", "snd_hda_intel", "040300")
        self.add(OTHER, 2, "1000:0072", "mpt3sas", "010700")
        self.restart()

    def restart(self) -> None:
        self.host = services_in(self.root.parent, self.store).get(HostDevices)
        self.connect(self.host.sysfs)

    async def take(self, vmid: int, text: str, key: str = "hostpci0") -> Claim:
        return await self.host.take_pci(
            vmid, key, HostPci.parse(text), lambda path: self.given.append(path.name)
        )

    async def map(self, *entries: str, kind: str = "pci", more: str = "") -> None:
        lines = "".join(f"\tmap node=n1,{entry}\n" for entry in entries)
        await self.store.write(f"mapping/{kind}.cfg", f"it\n{lines}{more}")

    async def configure(self, vmid: int, text: str) -> None:
        await self.store.write(f"nodes/n1/qemu-server/{vmid}.conf", f"{text}\n")

    def drivers(self) -> list[str]:
        return [self.driver(address) for address in ("0000:00:01.0", GPU, SOUND, OTHER)]


NATIVE = ["pcieport", "nouveau", "snd_hda_intel", "mpt3sas"]
GPU_TAKEN = ["pcieport", "vfio-pci", "vfio-pci", "mpt3sas"]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr(host_use, "addresses", lambda: {"eno1": "192.0.2.7"})
    return Node(tmp_path)


@pytest.mark.parametrize(("text", "seen"), [("01:00", (GPU, SOUND)), ("01:00.0", (GPU,))])
async def test_a_guest_takes_the_whole_group_except_its_bridge_and_gives_it_back(
    node: Node, text: str, seen: tuple[str, ...]
) -> None:
    assert (await node.take(100, text)).addresses == seen
    assert node.drivers() == GPU_TAKEN and node.given == ["1"]
    await node.host.release(100)
    assert node.drivers() == NATIVE and node.host.sysfs.override(GPU) == ""


@pytest.mark.parametrize(
    ("driver", "option"), [("vfio-pci", ""), ("", ""), ("mlx5_vfio_pci", ",driver=keep")]
)
async def test_a_device_returns_to_the_state_in_which_it_was(node: Node, driver: str, option: str) -> None:
    node.add("0000:03:00.0", 3, driver=driver)
    await node.take(100, f"03:00.0{option}")
    assert node.driver("0000:03:00.0") == (driver or "vfio-pci")
    await node.host.release(100)
    assert node.driver("0000:03:00.0") == driver


async def test_a_group_serves_several_settings_of_one_guest_but_never_two_guests(node: Node) -> None:
    await node.take(100, GPU)
    with pytest.raises(GuestError, match=f"{SOUND} shares its IOMMU group with {GPU}, which VM 100 uses"):
        await node.take(101, SOUND)
    await node.take(100, SOUND, "hostpci1")
    with pytest.raises(GuestError, match="is already hostpci0 of this VM"):
        await node.take(100, GPU, "hostpci2")
    await node.host.release(101)
    assert node.driver(SOUND) == "vfio-pci"
    await node.host.release(100)
    assert node.drivers() == NATIVE


async def test_twenty_starts_at_once_get_three_different_devices(node: Node) -> None:
    addresses = [f"0000:1{number}:00.0" for number in range(3)]
    for number, address in enumerate(addresses):
        node.add(address, 10 + number)
    await node.map(*(f"path={address},id=10de:2786" for address in addresses))
    starts = (node.take(vmid, "mapping=it") for vmid in range(100, 120))
    results = await asyncio.gather(*starts, return_exceptions=True)
    assert sorted(each.addresses[0] for each in results if isinstance(each, Claim)) == addresses
    assert sum("no device of PCI mapping 'it' is free" in str(each) for each in results) == 17
    assert await node.host.offered() == {"pci/it": Mapped(free=0, users=(100, 101, 102))}


def mounted(node: Node, line: str) -> None:
    node.add_disk(OTHER, "sda", "8:0")
    node.add_disk(OTHER, "sda2", "8:2")
    node.put("proc/self/mountinfo", line)


async def test_a_device_stays_with_vfio_until_no_configuration_names_it(node: Node) -> None:
    await node.map("path=01:00.0,id=10de:2786")
    await node.configure(100, "hostpci0: 01:00.0")
    await node.configure(101, "hostpci3: mapping=it")
    await node.configure(102, f"hostpci0: 01:00.0\nhostpci1: {OTHER}\ntemplate: 1")
    await node.configure(103, f"hostpci0: {OTHER}")
    await node.host.settle()
    assert node.drivers() == NATIVE, "only a start takes a device from the node"
    for vmid, text in ((100, GPU), (101, "mapping=it")):
        await node.take(vmid, text)
        await node.host.release(vmid)
        assert node.drivers() == GPU_TAKEN and await node.host.offered() == {"pci/it": Mapped(free=1)}
    node.restart()
    await node.configure(100, "hostpci0: 01:00.0\n[PENDING]\ndelete: hostpci0")
    await node.host.settle()
    assert node.drivers() == GPU_TAKEN
    await node.take(101, "mapping=it")
    await node.map("path=02:00.0,id=1000:0072")
    await node.host.settle()
    assert node.drivers() == GPU_TAKEN, "a running guest keeps its device"
    await node.host.release(101)
    assert node.drivers() == NATIVE and node.host.sysfs.override(GPU) == ""


async def reserved(node: Node, address: str) -> None:
    await node.configure(100, f"hostpci0: {address}")
    await node.take(100, address)
    await node.host.release(100)


async def test_a_device_of_a_guest_that_version_0_3_has_started_stays_too(node: Node) -> None:
    await node.configure(100, f"hostpci0: {GPU}")
    await node.take(100, GPU)
    (node.paths.state / "pci-devices.json").unlink()
    node.restart()
    await node.host.settle()
    assert node.drivers() == GPU_TAKEN
    await node.configure(100, "")
    await node.host.settle()
    assert node.drivers() == NATIVE


async def test_a_device_goes_back_only_with_quorum_and_a_failure_is_tried_again(node: Node) -> None:
    await reserved(node, GPU)
    await node.configure(100, "")
    membership = node.store.membership
    node.store.set_membership(replace(membership, quorate=False))
    await node.host.settle()
    assert node.drivers() == GPU_TAKEN
    node.store.set_membership(membership)
    node.refused = "drivers_probe"
    await node.host.settle()
    assert "did not accept" in node.host.unreturned[100]
    node.refused = ""
    await node.host.settle()
    assert node.drivers() == NATIVE and not node.host.unreturned


async def test_a_reserved_device_keeps_a_driver_that_the_administrator_has_bound(node: Node) -> None:
    await reserved(node, GPU)
    await node.host.sysfs.bind(GPU, "nvidia", "nvidia")
    for text in (f"hostpci0: {GPU}", ""):
        await node.configure(100, text)
        await node.host.settle()
        assert node.driver(GPU) == "nvidia"


async def test_a_card_returns_to_its_driver_for_a_guest_that_needs_a_mediated_device(node: Node) -> None:
    await reserved(node, GPU)
    node.put(node.folder(GPU) / "mdev_supported_types/nvidia-256/available_instances", 2)
    await node.configure(101, f"hostpci0: {GPU},mdev=nvidia-256")
    await node.take(101, f"{GPU},mdev=nvidia-256")
    assert node.drivers() == NATIVE


def with_raid(node: Node) -> Path:
    """Add what Debian activates on a guest's disks: a RAID with a thin pool. Returns the RAID's folder."""
    raid = node.add_layer(
        "md127", "9:127", *(node.add_disk(OTHER, f"sd{x}", f"8:{n}") for n, x in enumerate("ab"))
    )
    parts = [node.add_layer(f"dm-{n}", f"253:{n}", raid, dm_name=f"my--nas-part{n}") for n in range(2)]
    node.add_layer("dm-2", "253:2", *parts, dm_name="my--nas-pool")
    return raid


@pytest.mark.parametrize(
    ("change", "driver"),
    [
        (with_raid, "vfio-pci"),
        (lambda n: mounted(n, "1 0 8:2 / / rw - ext4 /dev/root rw"), "mpt3sas"),
        (lambda n: n.add(OTHER, 2, "8086:a352", "ahci", "010601"), "ahci"),
    ],
)
async def test_a_boot_takes_a_reserved_device_again_unless_the_node_needs_it_or_it_is_another(
    node: Node, change: Callable[[Node], object], driver: str
) -> None:
    await reserved(node, OTHER)
    node.reboot()
    change(node)
    node.restart()
    await node.host.settle()
    assert node.driver(OTHER) == driver and not [*node.root.glob("sys/devices/virtual/block/*")]
    await node.configure(100, "")
    await node.host.settle()
    assert node.driver(OTHER) == driver.replace("vfio-pci", "mpt3sas")


def in_fstab(node: Node, source: str) -> None:
    node.put("run/udev/data/b253:2", "S:mapper/my--nas-pool\nE:ID_FS_UUID=1234")
    node.put("etc/fstab", f"# /dev/md127 /old\n{source} /srv ext4 noauto 0 0")


def on_another_card(node: Node) -> None:
    raid = node.root / "sys/devices/virtual/block/md127"
    node.link(raid / "slaves/sdc", disk := node.add_disk(GPU, "sdc", "8:32"))
    node.link(disk / "holders/md127", raid)


@pytest.mark.parametrize(
    ("use", "reason"),
    [
        (lambda n: n.put("proc/self/mountinfo", "1 0 253:2 / /srv rw - xfs x rw"), "dm-2 is mounted at /srv"),
        (lambda n: in_fstab(n, 'UUID="1234"'), "dm-2 is listed in /etc/fstab"),
        (lambda n: in_fstab(n, "/dev/mapper/my--nas-pool"), "dm-2 is listed in /etc/fstab"),
        (lambda n: n.put("sys/devices/virtual/block/dm-2/dm/uuid", "CRYPT-LUKS2"), "is part of my--nas-pool"),
        (on_another_card, "md127 also lies on /dev/sdc"),
    ],
)
async def test_a_raid_of_the_node_keeps_its_controller(
    node: Node, use: Callable[[Node], object], reason: str
) -> None:
    raid = with_raid(node)
    use(node)
    with pytest.raises(GuestError, match=reason):
        await node.take(100, OTHER)
    assert node.drivers() == NATIVE and raid.exists()


async def test_a_start_deactivates_an_idle_raid_also_across_two_of_its_controllers(node: Node) -> None:
    raid = with_raid(node)
    on_another_card(node)
    await node.configure(100, f"hostpci0: {OTHER}\nhostpci1: {GPU}")
    for layer in range(3):
        node.put(f"sys/devices/virtual/block/dm-{layer}/dm/uuid", f"LVM-{'a' * 32}{'b' * 32}")
    for group, uuids, is_free in (
        ("my-nas", [], False),
        ("my-nas", [f"aaaaaa-{'a' * 26}"], False),
        ("my-nas", ["c" * 32], True),
        ("my", [], True),
    ):
        use = host_use.HostUse(node.root, volume_groups={group: uuids})
        assert (use.of(node.folder(OTHER)) is None) == is_free, "the volume group of a storage is never idle"
    await node.take(100, OTHER)
    assert node.driver(OTHER) == "vfio-pci" and not raid.exists()


def test_a_guest_may_pin_only_the_memory_that_the_node_can_provide(node: Node) -> None:
    node.put("proc/meminfo", "MemTotal: 8388608 kB\nMemAvailable: 1048576 kB\nSwapFree: 524288 kB\n")
    node.put("proc/spl/kstat/zfs/arcstats", f"name type data\nsize 4 {512 << 20}\n")
    node.host.check_pinnable(2048)
    with pytest.raises(GuestError, match="takes its 2049 MiB at once, but node 'n1' has only 2048 MiB free"):
        node.host.check_pinnable(2049)


def multipath(node: Node) -> None:
    subsystem = node.root / "sys/devices/virtual/nvme-subsystem/nvme-subsys0"
    node.link(subsystem / "nvme0", node.folder(OTHER) / "nvme/nvme0")
    node.link("sys/class/nvme-subsystem/nvme-subsys0", subsystem)
    node.link("sys/class/block/nvme0n1", node.put(subsystem / "nvme0n1/dev", "259:1").parent)
    node.put("proc/self/mountinfo", "1 0 259:1 / / rw - ext4 /dev/root rw")


def watchdog(node: Node) -> None:
    node.link(
        "sys/class/watchdog/watchdog0", node.put(node.folder(OTHER) / "watchdog0/state", "active").parent
    )


@pytest.mark.parametrize(
    ("prepare", "reason"),
    [
        (lambda n: mounted(n, "1 0 8:2 / / rw - ext4 /dev/root rw"), "its disk /dev/sda2 is mounted at /;"),
        (
            lambda n: mounted(n, "1 0 0:31 / /srv rw - btrfs /dev/sda rw"),
            "its disk /dev/sda is mounted at /srv",
        ),
        (lambda n: (mounted(n, ""), n.put("proc/swaps", "/dev/sda2 partition")), "/dev/sda2 is swap space"),
        (
            lambda n: n.put(n.add_disk(OTHER, "sda", "8:0") / "holders/dm-0/dm/name", "pve-root"),
            "part of pve-root",
        ),
        (multipath, "its disk /dev/nvme0n1 is mounted at /;"),
        (lambda n: n.add_card(OTHER, "eno1"), "eno1 has the node's address 192.0.2.7"),
        (lambda n: n.link(n.add_card(OTHER, "eno2") / "master", Path("vmbr0")), "eno2 belongs to vmbr0"),
        (
            lambda n: n.link(n.add_card(OTHER, "eno2") / "upper_eno2.5", Path("eno2.5")),
            "eno2 belongs to eno2.5",
        ),
        (lambda n: n.add_card(OTHER, "eno2"), "it is the node's only network card"),
        (lambda n: n.put(n.folder(OTHER) / "sriov_numvfs", 4), "it provides virtual functions"),
        (watchdog, "it provides the watchdog /dev/watchdog0"),
    ],
)
async def test_a_device_that_the_node_needs_is_refused_also_through_its_group(
    node: Node, prepare: Callable[[Node], object], reason: str
) -> None:
    prepare(node)
    node.add("0000:02:01.0", 2)
    with pytest.raises(GuestError, match=f"node 'n1' needs PCI device {OTHER}, because .*{reason}"):
        await node.take(100, OTHER)
    with pytest.raises(
        GuestError, match=f"shares IOMMU group 2 with {OTHER}, which node 'n1' needs .*{reason}"
    ):
        await node.take(100, "02:01.0")
    assert node.drivers() == NATIVE and not node.given


async def test_an_idle_disk_and_a_spare_card_may_go_but_not_the_last_card(node: Node) -> None:
    mounted(node, "1 0 8:18 / / rw - ext4 /dev/sdb2 rw")
    node.add_card(OTHER, "eno2")
    node.add_card(GPU, "eno3")
    await node.take(100, OTHER)
    with pytest.raises(GuestError, match="only network card"):
        await node.take(101, GPU)


@pytest.mark.parametrize(
    ("file", "text", "remedy"),
    [
        ("proc/cpuinfo", "GenuineIntel", "enable 'VT-d' in the firmware's setup, add intel_iommu=on"),
        ("proc/cpuinfo", "AuthenticAMD", "enable 'IOMMU' or 'AMD-Vi' in the firmware's setup"),
        ("sys/firmware/acpi/tables/DMAR", "", "add intel_iommu=on to GRUB_CMDLINE_LINUX"),
        ("proc/cmdline", "quiet amd_iommu=off", "remove amd_iommu=off from GRUB_CMDLINE_LINUX"),
    ],
)
async def test_a_missing_iommu_comes_with_the_way_to_enable_it(
    node: Node, file: str, text: str, remedy: str
) -> None:
    node.add("0000:03:00.0", None)
    node.put(file, text)
    with pytest.raises(GuestError, match=f"has no active IOMMU for PCI device 0000:03:00.0; {remedy}"):
        await node.take(100, "03:00")


@pytest.mark.parametrize(
    ("entry", "text", "message"),
    [
        (
            "path=09:00,id=10de:2786",
            "mapping=it",
            "PCI device 0000:09:00 of mapping 'it' is missing on node 'n1'",
        ),
        (
            "path=02:00,id=10de:2786",
            "mapping=it",
            "has the ids 1000:0072, but mapping 'it' expects 10de:2786",
        ),
        ("path=01:00,id=10de:2786,subsystem-id=1043:0001", "mapping=it", "has the subsystem ids 1043:8863"),
        ("nonsense", "mapping=it", "PCI mapping 'it' has no entry for node 'n1'"),
        ("nonsense", "mapping=other", "PCI mapping 'other' does not exist"),
        ("nonsense", "00:01.0", "is a bridge"),
        (
            "nonsense",
            "01:00,driver=keep",
            "driver=keep needs a VFIO driver, but PCI device 0000:01:00.0 has nouveau",
        ),
    ],
)
async def test_a_wrong_device_is_left_alone(node: Node, entry: str, text: str, message: str) -> None:
    await node.map(entry)
    with pytest.raises(GuestError, match=message):
        await node.take(100, text)
    assert node.drivers() == NATIVE


async def test_a_device_that_was_half_taken_goes_back_once_the_kernel_allows_it(node: Node) -> None:
    node.refused = "drivers_probe"
    with pytest.raises(GuestError, match="the kernel did not accept"):
        await node.take(100, "01:00")
    await node.host.release(100)
    assert node.driver(GPU) == "" and "did not accept" in node.host.stuck[100]
    node.refused = ""
    await node.take(101, OTHER)
    assert node.drivers()[:3] == NATIVE[:3] and not node.host.stuck


async def test_a_device_is_not_unbound_while_a_process_has_it(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    hurry()
    await node.take(100, OTHER)
    monkeypatch.setattr(node.host.sysfs, "is_open", lambda group: True)
    await node.host.release(100)
    assert node.driver(OTHER) == "vfio-pci"
    with pytest.raises(GuestError, match="its last run still has a device: a process still uses"):
        await node.take(100, OTHER)
    with pytest.raises(GuestError, match="another program uses PCI device"):
        await node.take(101, GPU)


async def test_a_new_daemon_gives_back_what_a_start_had_taken_when_the_old_one_died(node: Node) -> None:
    await node.take(100, "01:00")
    node.restart()
    await node.take(101, OTHER)
    assert node.drivers()[:3] == NATIVE[:3]


async def test_a_controller_with_its_own_pci_domain_goes_only_as_a_whole(node: Node) -> None:
    """The devices behind Intel's VMD are in its group, and exist only while the node's driver has it."""
    vmd, disk = "0000:00:0e.0", "10000:e1:00.0"
    node.add(vmd, 3, "8086:467f", "vmd", "010400")
    node.parents[disk] = vmd
    node.add(disk, 3, "144d:a80a", "nvme", "010802")
    with pytest.raises(GuestError, match=f"{disk} exists only while the node drives {vmd}; pass {vmd}"):
        await node.take(100, disk)
    await node.take(100, vmd)
    assert node.driver(vmd) == "vfio-pci" and not node.folder(disk).exists()
    await node.host.release(100)
    assert node.driver(vmd) == "vmd"


async def test_a_write_that_hangs_in_a_driver_is_not_repeated_until_it_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: set[programs.BlockingProcess] = set()
    monkeypatch.setattr(sysfs, "DEADLINE_S", 0.05)
    monkeypatch.setattr(programs, "Ending", partial(programs.Ending, None, patience_s=0.0))
    monkeypatch.setattr(programs.BlockingProcess, "kill", lambda process: started.add(process))
    kernel, file = sysfs.Sysfs(tmp_path), tmp_path / "unbind"
    os.mkfifo(file)  # nobody reads it, so its writer waits
    try:
        for _ in range(3):
            with pytest.raises(GuestError, match=r"did not accept .* within 0\.05 s"):
                await kernel.write(file, GPU)
        assert len(started) == 1
    finally:
        for process in started:
            process.send_signal(signal.SIGKILL)
            process.wait()
    file.unlink()
    monkeypatch.setattr(sysfs, "DEADLINE_S", 60)
    await kernel.write(file, GPU)
    assert file.read_text() == f"{GPU}\n"


async def test_mediated_devices_share_their_parent_until_it_is_full(node: Node) -> None:
    node.put(node.folder(GPU) / "mdev_supported_types/nvidia-256/available_instances", 2)
    await node.map("path=01:00.0,id=10de:2786", more="\tmdev 1\n")
    claims = [await node.take(vmid, "mapping=it,mdev=nvidia-256") for vmid in (100, 101)]
    assert node.drivers() == NATIVE and node.given == ["1100", "1101"]
    for text, message in (
        ("mapping=it,mdev=nvidia-256", "has no room for another mediated device"),
        ("mapping=it,mdev=nvidia-1", "choose one of nvidia-256"),
        ("mapping=it", "offers only mediated devices"),
        (GPU, "is in use by VM 100"),
    ):
        with pytest.raises(GuestError, match=message):
            await node.take(102, text)
    await node.host.release(100)
    assert [path.name for path in node.root.glob("sys/bus/mdev/devices/*")] == [claims[1].mediated]


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ("id=1050:0407", "1-4"),
        ("id=0951:1666,path=1-3", "1-3"),
        ("id=0951:1666", "give mapping 'it' one of the ports 1-2, 1-3 as its path"),
        ("id=1050:0407,path=1-2", "has the device 0951:1666, but mapping 'it' expects 1050:0407"),
        ("id=dead:beef", "USB device dead:beef of mapping 'it' is missing on node 'n1'"),
    ],
)
async def test_a_usb_mapping_needs_its_ids_and_its_port(node: Node, entry: str, expected: str) -> None:
    for port, ids in (("1-2", "0951:1666"), ("1-3", "0951:1666"), ("1-4", "1050:0407")):
        node.add_usb(port, ids)
    await node.map(entry, kind="usb")
    if len(expected) > 3:
        with pytest.raises(GuestError, match=expected):
            await node.host.usb_port(Usb.parse("mapping=it"))
    else:
        assert await node.host.usb_port(Usb.parse("mapping=it")) == expected


async def test_a_directory_must_exist_and_may_not_lead_to_the_nodes_secrets(
    node: Node, tmp_path: Path
) -> None:
    await node.map(f"path={tmp_path}/share", kind="directory")
    with pytest.raises(GuestError, match="it does not exist; create or mount it"):
        await node.host.directory("it")
    (tmp_path / "share").symlink_to("/etc")
    with pytest.raises(GuestError, match="share is a symbolic link"):
        await node.host.directory("it")


async def test_a_directory_is_not_reached_through_a_link_that_a_guest_may_have_made(
    node: Node, tmp_path: Path
) -> None:
    for folder in ("share", "private/films"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "share/media").symlink_to(tmp_path / "private")
    for path in ("share/media", "share/media/films"):
        await node.map(f"path={tmp_path}/{path}", kind="directory")
        with pytest.raises(GuestError, match=f"{tmp_path}/share/media is a symbolic link"):
            await node.host.directory("it")


@pytest.mark.parametrize(
    ("directory", "has_handles"),
    [("/srv", True), ("/pool/films", False), ("/pool/disk/a", True), ("/mnt", False), ("/stick/a", False)],
)
def test_virtiofsd_uses_file_handles_except_where_they_go_stale(
    monkeypatch: pytest.MonkeyPatch, directory: str, has_handles: bool
) -> None:
    types = {"/": "ext4", "/pool": "fuse.mergerfs", "/pool/disk": "xfs", "/mnt/windows": "fuseblk"}
    types["/stick"] = "vfat"
    monkeypatch.setattr(virtiofs.mount_table, "read", lambda: [Mounted(*each, 0) for each in types.items()])
    monkeypatch.setattr(virtiofs, "_may_open_handles", lambda: True)
    options = virtiofs._options(Virtiofs.parse("media"), directory, 3)
    assert f"--inode-file-handles={'prefer' if has_handles else 'never'}" in options


def all_arguments(node: Node, text: str) -> list[str]:
    config, extras = VmConfig.parse(100, text.replace("; ", "\n")), Extras()
    for device in devices_of(config):
        device.preview(config, node.host, extras)
    return extras.arguments


def arguments(node: Node, text: str) -> list[str]:
    return [word for word in all_arguments(node, text) if word.startswith("vfio-pci")]


UUID, VGPU = "5a1c7b0e-1111-4222-8333-444455556666", "01:00.0,mdev=nvidia-47"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"hostpci0: {VGPU}; hostpci1: {VGPU}; smbios1: uuid={UUID}", [UUID]),
        (f"hostpci0: {VGPU}", ["00000000-0000-0000-0000-000000000100"]),
        (f"hostpci0: {VGPU}; args: -uuid {UUID}", []),
        ("hostpci0: 01:00.0,mdev=i915-GVTg_V5_4; hostpci1: 02:00", []),
    ],
)
def test_only_nvidias_vgpus_add_the_uuid_of_the_guest(node: Node, text: str, expected: list[str]) -> None:
    words = all_arguments(node, text)
    assert [words[index + 1] for index, word in enumerate(words) if word == "-uuid"] == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            "hostpci0: 02:00,rombar=0; boot: order=net0;hostpci0",
            "id=hostpci0,bus=pci.0,addr=0x10.0,rombar=0,bootindex=101",
        ),
        ("hostpci0: 02:00; rng0: /dev/urandom", "id=hostpci0,bus=pci.4,addr=0x1.0"),
        ("hostpci1: 02:00,x-vga=1,romfile=a.rom", "addr=0x11.0,romfile=/usr/share/kvm/a.rom,x-vga=on"),
        ("hostpci1: 02:00,x-vga=1; bios: ovmf", "addr=0x11.0"),
        (
            "hostpci3: 02:00,pcie=1,sub-vendor-id=0x1043; machine: q35",
            "bus=hostpci-port3,addr=0x0.0,x-pci-sub-vendor-id=0x1043",
        ),
        ("hostpci0: 02:00,legacy-igd=1; vga: none", "bus=pci.0,addr=0x2.0"),
    ],
)
def test_each_option_reaches_qemu(node: Node, text: str, expected: str) -> None:
    (argument,) = arguments(node, text)
    assert argument.startswith(f"vfio-pci,host={OTHER},") and argument.endswith(expected)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("hostpci0: 02:00,pcie=1", "pcie=1 needs the machine type q35"),
        ("hostpci0: 02:00,legacy-igd=1", "legacy-igd=1 needs the machine type pc, 'vga: none'"),
        ("virtiofs0: media; hotplug: memory", "virtiofs does not work with memory hotplug"),
        ("virtiofs0: media,expose-acl=1; ostype: win11", "Windows can't use a directory with expose-acl=1"),
        (f"virtiofs0: {'m' * 37}", "too long for the tag"),
    ],
)
def test_a_device_that_does_not_fit_the_machine_is_refused(node: Node, text: str, message: str) -> None:
    with pytest.raises(GuestError, match=message):
        arguments(node, text)


def run_script(node: Node, name: str, *arguments: str, **variables: str) -> None:
    """Run a script for initramfs-tools on the fake kernel. The node's root stands for the initramfs too."""
    node.put("usr/share/initramfs-tools/hook-functions", "manual_add_modules() { :; }")
    node.put("bin/modprobe", "#!/bin/sh").chmod(0o755)
    node.put("var/lib/kvorum/pci-devices.json", (node.paths.state / "pci-devices.json").read_text())
    (node.root / "run").mkdir(exist_ok=True)
    root, script = str(node.root), Path(__file__).parents[4] / "packaging/initramfs" / name
    environment = {"KVORUM_ROOT": root, "DESTDIR": root, "PATH": f"{root}/bin:{os.defpath}"}
    subprocess.run(["sh", script, *arguments], env=environment | variables, check=True, timeout=60)


async def boot_with_initramfs(node: Node, options: str = "quiet") -> None:
    """Boot: the initramfs runs while no function has a driver, and then the drivers load."""
    run_script(node, "hook")
    node.reboot()
    node.put("proc/cmdline", options)
    for address in (GPU, SOUND, OTHER):
        (node.folder(address) / "driver").unlink()
    run_script(node, "init-top")
    for address in (GPU, SOUND, OTHER):
        await node.host.sysfs.write(node.root / "sys/bus/pci/drivers_probe", address)
    node.restart()


async def test_a_boot_gives_a_reserved_device_to_vfio_first_and_the_node_can_get_it_back(node: Node) -> None:
    await reserved(node, GPU)
    await boot_with_initramfs(node)
    assert node.drivers() == GPU_TAKEN
    await node.host.settle()
    assert node.drivers() == GPU_TAKEN
    await node.configure(100, "")
    await node.host.settle()
    assert node.drivers() == NATIVE and node.host.sysfs.override(GPU) == ""


@pytest.mark.parametrize("why", ["other device", "no IOMMU", "option"])
async def test_a_boot_leaves_a_device_to_the_node(node: Node, why: str) -> None:
    await reserved(node, OTHER)
    if why == "other device":
        node.put(node.folder(OTHER) / "device", "0x0087")
    elif why == "no IOMMU":
        (node.folder(OTHER) / "iommu_group").unlink()
    await boot_with_initramfs(node, "ro kvorum.pci=off" if why == "option" else "ro")
    assert node.drivers() == NATIVE


@pytest.mark.parametrize(
    ("missing", "after_s", "delay", "is_back"),
    [
        ("UUID=root", 30, "", True),
        ("UUID=root", 25, "", False),  # mdadm starts a degraded mirror only after 20 seconds
        ("UUID=root", 50, "60", False),
        ("UUID=swap", 30, "", False),  # the boot goes on without the device for resuming
    ],
)
async def test_only_a_boot_that_would_fail_takes_the_devices_back(
    node: Node, missing: str, after_s: int, delay: str, is_back: bool
) -> None:
    await reserved(node, OTHER)
    await boot_with_initramfs(node)
    # The disk appears some time after its driver has got the device.
    functions = f"""time_elapsed() {{ echo {after_s}; }}
        sleep() {{ echo >>"$KVORUM_ROOT/slept"; }}
        resolve_device() {{ [ "$1" = UUID=root ] && [ "$(wc -l <"$KVORUM_ROOT/slept")" -ge 9 ]; }}"""
    node.put("scripts/functions", functions)
    slept = node.put("slept")
    slept.write_text("")
    resume = missing if after_s == 30 else ""  # a swap file resumes from the root's device
    for _ in range(after_s):
        run_script(node, "local-block", missing, resume=resume, ROOT="UUID=root", ROOTDELAY=delay)
    assert node.host.sysfs.override(OTHER) == ("" if is_back else "vfio-pci")
    assert len(slept.read_text()) == 9 * is_back
    if is_back:
        assert (node.root / "sys/bus/pci/drivers_probe").read_text() == f"{OTHER}\n"


async def test_the_initramfs_is_rebuilt_once_for_each_change_and_a_failure_is_told(node: Node) -> None:
    node.put("usr/share/initramfs-tools/hooks/kvorum-pci")
    node.put("var/lib/dpkg/lock-frontend")
    calls = node.root / "calls"
    program = node.put("usr/sbin/update-initramfs", f'#!/bin/sh\necho "$*" >>{calls}')
    program.chmod(0o755)
    assert await node.host.update_initramfs() and not calls.exists()
    await reserved(node, OTHER)
    for _ in range(2):
        assert await node.host.update_initramfs()
        node.restart()
    assert calls.read_text() == "-u -k all\n"

    program.write_text("#!/bin/sh\necho No space left >&2\nexit 1\n")
    await node.configure(100, "")
    await node.host.settle()
    assert not await node.host.update_initramfs() and node.host.initramfs.error == "No space left"
    program.write_text("#!/bin/sh\n")
    assert not await node.host.update_initramfs(), "a build takes long, so the next try waits"
    node.restart()
    assert await node.host.update_initramfs() and not node.host.initramfs.error
