"""Tests storages on btrfs and ZFS volumes with Debian's kernel. The lab's nodes only have user-space ZFS."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SCRIPTS

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(4 * 3600)
WALK = SCRIPTS / "storage_walk.py"
BTRFS = """
modprobe -a loop btrfs
mkdir /mnt/btrfs
truncate -s 256M /tmp/btrfs
mkfs.btrfs --quiet /tmp/btrfs
mount -o loop /tmp/btrfs /mnt/btrfs
btrfs subvolume create /mnt/btrfs/other
"""
ZFS = """
modprobe zfs
truncate -s 1G /tmp/zfs
zpool create tank /tmp/zfs
zfs create tank/vms
zfs create -o mountpoint=none 'tank/vms/my data'
zfs create tank/vms/subvol-100-disk-0
zfs create -s -V 1M tank/vms/other-100-disk-0
zfs snapshot -r tank@daily
"""

PFLASH = """
import json, subprocess
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu.disks import Drive, blockdev, node_name
from kvorum.guests.vm.machine.firmware import guest_visible_bytes

path = "/dev/zvol/tank/vms/other-100-disk-0"
drive = Drive(path, "raw", True, size_bytes=guest_visible_bytes("efidisk0", 1 << 20))
variables = blockdev("efidisk0", Disk.parse("s1:vm-100-disk-0,efitype=4m"), drive)
code = {"driver": "file", "filename": "/usr/share/OVMF/OVMF_CODE_4M.fd", "read-only": True}
code = {"driver": "raw", "node-name": "code", "read-only": True, "file": code}
machine = f"q35,pflash0=code,pflash1={node_name('efidisk0')}"
command = ["qemu-system-x86_64", "-S", "-nodefaults", "-display", "none", "-monitor", "stdio"]
command += ["-machine", machine]
for node in (code, variables):
    command += ["-blockdev", json.dumps(node)]
asked = "info mtree -f\\nquit\\n"
print(subprocess.run(command, input=asked, capture_output=True, text=True, check=True).stdout)
"""
MIRROR = """
import json, subprocess
from pathlib import Path
from kvorum.guests.operations.clone.running import _node

size = 540_672
Path("/tmp/source").write_bytes(b"\x07" * size)
source = {"driver": "raw", "node-name": "source", "file": {"driver": "file", "filename": "/tmp/source"}}
target = _node("/dev/zvol/tank/vms/other-100-disk-0", "raw", size) | {"node-name": "target"}
command = ["qemu-system-x86_64", "-nodefaults", "-display", "none", "-machine", "none", "-qmp", "stdio"]
qemu = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
for name, given in (
    ("qmp_capabilities", {}),
    ("blockdev-add", source),
    ("blockdev-add", target),
    ("blockdev-mirror", {"job-id": "copy", "device": "source", "target": "target", "sync": "full"}),
):
    print(json.dumps({"execute": name, "arguments": given}), file=qemu.stdin, flush=True)
for line in qemu.stdout:
    print(line, end="")
    if "error" in line or "BLOCK_JOB_READY" in line:
        break
qemu.kill()
"""


@pytest.mark.parametrize("nocow", ["0", "1"])
def test_a_btrfs_storage_passes_the_storage_checks(zfs_kernel: Vm, nocow: str) -> None:
    zfs_kernel.shell(f"mountpoint -q /mnt/btrfs || {{ {BTRFS} }}")
    settings = json.dumps({"path": "/mnt/btrfs", "nocow": nocow})
    assert "done" in zfs_kernel.python(WALK.read_text(), "btrfs", settings)


@pytest.mark.parametrize("sparse", ["0", "1"])
def test_a_zfs_volume_storage_passes_the_storage_checks(zfs_kernel: Vm, sparse: str) -> None:
    zfs_kernel.shell(f"zfs list tank/vms >/dev/null 2>&1 || {{ {ZFS} }}")
    settings = json.dumps({"pool": "tank/vms", "sparse": sparse})
    assert "done" in zfs_kernel.python(WALK.read_text(), "zfspool", settings, timeout_s=600)


def test_the_firmware_finds_its_variables_on_a_zfs_volume(zfs_kernel: Vm) -> None:
    """Check that the UEFI variables are mapped at the right address, although their volume is too large.

    A ZFS volume's size is a multiple of 1 MiB. QEMU maps the whole block node directly below the firmware
    code, so the extra bytes would shift the variables.
    """
    zfs_kernel.shell(f"zfs list tank/vms >/dev/null 2>&1 || {{ {ZFS} }}")
    output = zfs_kernel.python(PFLASH)
    assert "00000000ffc00000-00000000ffc83fff (prio 0, romd): system.flash1" in output, output


def test_a_disk_of_odd_size_is_mirrored_to_a_zfs_volume(zfs_kernel: Vm) -> None:
    """Mirror a disk to a larger ZFS volume.

    The target's block node must have the source's size, or QEMU refuses the mirror.
    """
    zfs_kernel.shell(f"zfs list tank/vms >/dev/null 2>&1 || {{ {ZFS} }}")
    output = zfs_kernel.python(MIRROR)
    assert "BLOCK_JOB_READY" in output and "error" not in output, output
