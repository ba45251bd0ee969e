"""Tests which changes apply to a running QEMU."""

from __future__ import annotations

import pytest

from kvorum.guests.model.config import Disk
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.throttle import limited, limits
from kvorum.guests.vm.machine.hotplug import ApplyMode, apply_mode

CONFIG = (
    "scsihw: virtio-scsi-pci\nscsi0: local:100/vm-100-disk-0.qcow2,size=1G\nide2: none,media=cdrom\n"
    "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\ncores: 1\nballoon: 256\nusb0: host=1-2\n"
)


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("name", "db", ApplyMode.CONFIG_ONLY),
        ("cores", "1", ApplyMode.CONFIG_ONLY),
        ("cores", "2", ApplyMode.NEXT_START),
        ("scsi1", "local:100/vm-100-disk-1.qcow2,size=1G", ApplyMode.HOTPLUG),
        ("virtio0", "local:100/vm-100-disk-1.qcow2,size=1G", ApplyMode.HOTPLUG),
        ("virtio7", "local:100/vm-100-disk-1.qcow2,size=1G", ApplyMode.NEXT_START),
        ("sata0", "local:100/vm-100-disk-1.qcow2,size=1G", ApplyMode.NEXT_START),
        ("scsi0", None, ApplyMode.HOTPLUG),
        ("scsi0", "local:100/vm-100-disk-0.qcow2,size=1G,backup=0", ApplyMode.CONFIG_ONLY),
        ("scsi0", "local:100/vm-100-disk-0.qcow2,size=1G,cache=unsafe", ApplyMode.NEXT_START),
        ("scsi0", "local:100/vm-100-disk-0.qcow2,size=1G,mbps=10,backup=0", ApplyMode.HOTPLUG),
        ("scsi0", "local:100/vm-100-disk-1.qcow2,size=1G", ApplyMode.HOTPLUG),
        ("ide2", "local:iso/debian.iso,media=cdrom", ApplyMode.HOTPLUG),
        ("ide2", None, ApplyMode.NEXT_START),
        ("net0", "virtio=BC:24:11:00:00:01,bridge=vmbr0,link_down=1", ApplyMode.HOTPLUG),
        ("net0", "e1000=BC:24:11:00:00:01,bridge=vmbr0", ApplyMode.HOTPLUG),
        ("net1", "virtio=BC:24:11:00:00:02,bridge=vmbr0", ApplyMode.HOTPLUG),
        ("net7", "virtio=BC:24:11:00:00:02,bridge=vmbr0", ApplyMode.NEXT_START),
        ("balloon", "128", ApplyMode.HOTPLUG),
        ("usb0", None, ApplyMode.HOTPLUG),
        ("usb0", "host=1-2,usb3=1", ApplyMode.CONFIG_ONLY),
        ("usb0", "host=1-3", ApplyMode.HOTPLUG),
        ("usb1", "host=1050:0407", ApplyMode.HOTPLUG),
        ("usb1", "spice", ApplyMode.NEXT_START),
        ("balloon", "0", ApplyMode.NEXT_START),
    ],
)  # fmt: skip
def test_a_change_takes_effect_when_qemu_can_take_it(
    key: str, value: str | None, expected: ApplyMode
) -> None:
    assert apply_mode(VmConfig.parse(100, CONFIG), key, value) is expected


@pytest.mark.parametrize(
    ("hotplug", "expected"),
    [("0", ApplyMode.NEXT_START), ("disk", ApplyMode.NEXT_START), ("network", ApplyMode.HOTPLUG)],
)
def test_the_hotplug_setting_decides_which_devices_can_be_plugged(hotplug: str, expected: ApplyMode) -> None:
    config = VmConfig.parse(100, f"{CONFIG}hotplug: {hotplug}\n")
    assert apply_mode(config, "net1", "virtio=BC:24:11:00:00:02,bridge=vmbr0") is expected


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("bridge=vmbr0", "bridge=vmbr1", ApplyMode.HOTPLUG),
        ("bridge=vmbr0", "bridge=vmbr0,rate=10,tag=5,trunks=6;7,firewall=1", ApplyMode.HOTPLUG),
        ("bridge=vmbr0,rate=10,tag=5", "bridge=vmbr0", ApplyMode.HOTPLUG),
        ("bridge=vmbr0,mtu=1400", "bridge=vmbr1,mtu=1400", ApplyMode.HOTPLUG),
        ("bridge=vmbr0,mtu=1", "bridge=vmbr0,mtu=1,tag=5", ApplyMode.HOTPLUG),
        ("bridge=vmbr0,mtu=1", "bridge=vmbr1,mtu=1", ApplyMode.NEXT_START),  # the guest sees the bridge's MTU
        ("bridge=vmbr0", "bridge=vmbr0,rate=10,queues=2", ApplyMode.NEXT_START),
        ("bridge=vmbr0", "rate=10", ApplyMode.NEXT_START),  # NAT has no tap
        ("rate=10", "bridge=vmbr0", ApplyMode.NEXT_START),
    ],
)
def test_only_the_hosts_side_of_a_card_changes_without_network_hotplug(
    old: str, new: str, expected: ApplyMode
) -> None:
    config = VmConfig.parse(100, f"hotplug: 0\nnet0: virtio=BC:24:11:00:00:01,{old}\n")
    assert apply_mode(config, "net0", f"virtio=BC:24:11:00:00:01,{new}") is expected


def test_usb_stays_pending_if_its_hotplug_is_disabled() -> None:
    config = VmConfig.parse(100, f"{CONFIG}hotplug: disk,network\n")
    assert apply_mode(config, "usb0", None) is apply_mode(config, "usb1", "host=1-3") is ApplyMode.NEXT_START


def test_a_controller_that_cannot_be_hot_plugged_stays_pending() -> None:
    single = VmConfig.parse(100, "scsihw: virtio-scsi-single\n")
    assert apply_mode(single, "scsi0", "local:100/vm-100-disk-0.qcow2,size=1G") is ApplyMode.NEXT_START, (
        "its bridge is missing"
    )
    old = VmConfig.parse(100, "scsihw: lsi\n")
    assert apply_mode(old, "scsi0", "local:100/vm-100-disk-0.qcow2,size=1G") is ApplyMode.NEXT_START


def test_limits_are_passed_in_bytes_and_operations() -> None:
    disk = Disk.parse("local:a,mbps=1.5,mbps_max=2,iops_rd=100,iops_rd_max=200,iops_rd_max_length=5,bps_wr=0")
    assert limits(disk) == {
        "bps": 1572864, "bps_max": 2097152, "bps_rd": 0, "bps_wr": 0,
        "iops": 0, "iops_rd": 100, "iops_rd_max": 200, "iops_rd_max_length": 5, "iops_wr": 0,
    }  # fmt: skip
    assert limited(disk)
    assert not limited(Disk.parse("local:a,mbps=0"))


@pytest.mark.parametrize("option", ["mbps=fast", "iops=1.5", "bps_rd=-1"])
def test_a_limit_that_is_no_number_is_refused(option: str) -> None:
    with pytest.raises(ValueError, match=option):
        Disk.parse(f"local:a,{option}").check()


def test_slots_for_cpus_and_memory_come_with_the_next_start() -> None:
    """Enabling hotplug for CPUs or memory must stay pending until the guest's next start.

    If it applied at once, a migration's target would start QEMU with slots that the source lacks, and would
    refuse the source's memory.
    """
    config = VmConfig.parse(100, "hotplug: disk\n")
    assert apply_mode(config, "hotplug", "disk,usb") is ApplyMode.CONFIG_ONLY
    assert apply_mode(config, "hotplug", "disk,memory") is ApplyMode.NEXT_START
    assert apply_mode(config, "hotplug", "disk,cpu") is ApplyMode.NEXT_START
    assert apply_mode(VmConfig.parse(100, "hotplug: memory\n"), "hotplug", None) is ApplyMode.NEXT_START
