"""Tests that the package's udev rule keeps Debian's LVM, mdadm and btrfs away from guests' zvols."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(4 * 3600)
RULES = Path(__file__).parents[3] / "packaging/kvorum-guest-disks.rules"
GUESTS = {
    "lvm": "vm-100-disk-0",
    "lvm_partition": "vm-100-disk-1",
    "raid": "base-1000-disk-0",
    "btrfs": "reading-0123456789abcdef",
}
HOSTS = {"lvm": "data", "lvm_partition": "vm-backups", "raid": "vm-100-files/raid", "btrfs": "reading-room"}
FILL = r"""
lvm() { vgcreate "$2" "$1"; lvcreate --activate n --zero n --size 4M --name root "$2"; }
lvm_partition() {
    printf '\0\0\0\0\216\0\0\0\0\10\0\0\0\0\3\0' | dd of="$1" bs=1 seek=446  # 96 MiB, from sector 2048
    printf '\125\252' | dd of="$1" bs=1 seek=510 conv=fsync
    busybox blockdev --rereadpt "$1"
    lvm "$1p1" "$2"
}
raid() { mdadm --create /dev/md9 --run --name "$2" --level 1 --force -n 1 "$1"; mdadm --stop /dev/md9; }
btrfs() { mkfs.btrfs --quiet --mixed --label "$2" "$1"; }

zfs create -p -s -V 128M "tank/$2"
udevadm settle
device=$(readlink -e "/dev/zvol/tank/$2")
udevadm control --stop-exec-queue
export MDADM_NO_UDEV=1 DM_DISABLE_UDEV=1
"$1" "$device" "$3"
udevadm control --start-exec-queue
udevadm settle
"""
"""Creates a zvol with the default ``volmode``, and fills it. The arguments: content, zvol, label."""
REIMPORT = """
vgchange --activate n host_lvm host_lvm_partition
mdadm --stop --scan
zpool export tank
udevadm settle
btrfs device scan --forget
rm -rf /run/lvm/*_online
zpool import -d /tmp tank
zvol_wait
udevadm settle
"""
"""Makes the zvols appear as they do at a boot."""


def test_the_host_activates_its_own_zvols_but_not_those_of_guests(zfs_kernel: Vm) -> None:
    machine = zfs_kernel
    machine.run("tee", "/usr/lib/udev/rules.d/59-kvorum-guest-disks.rules", input=RULES.read_text())
    machine.shell("udevadm control --reload; modprobe -a zfs dm_mod raid1 btrfs")
    machine.shell("truncate -s 512M /tmp/zfs; zpool create tank /tmp/zfs")
    for owner, zvols in (("guest", GUESTS), ("host", HOSTS)):
        for content, zvol in zvols.items():
            machine.run("sh", "-euc", FILL, "fill", content, zvol, f"{owner}_{content}", timeout_s=600)

    machine.shell(REIMPORT, timeout_s=900)

    assert sorted(machine.shell("ls /dev/mapper").split()) == [
        "control",
        "host_lvm-root",
        "host_lvm_partition-root",
    ]
    assert [name.rpartition(":")[2] for name in machine.shell("ls /dev/md").split()] == ["host_raid"]
    assert machine.shell("ls /dev/disk/by-label").split() == ["host_btrfs"]
    for zvol in (*GUESTS.values(), "vm-100-disk-1-part1"):
        links = machine.shell(f"udevadm info --query symlink /dev/zvol/tank/{zvol}")
        assert links.split() == [f"zvol/tank/{zvol}"]
        assert "ID_BTRFS_READY" not in machine.shell(f"udevadm info /dev/zvol/tank/{zvol}")
    for zvol in GUESTS.values():
        machine.run("zfs", "destroy", f"tank/{zvol}")  # fails if the host holds the zvol open
