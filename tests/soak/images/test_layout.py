"""Tests which names a real Debian guest with udev gives its cards and disks, in both layouts."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_tools import udev_guest
from soak.images.test_cloud_init import open_network

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(900)
FIRST, SECOND = "bc:24:11:00:00:01", "bc:24:11:00:00:02"
BY_ID = "link scsi-0QEMU_QEMU_HARDDISK_drive-scsi1"
ON_PC = (
    f"card {FIRST} ens18 enp0s18", f"card {SECOND} ens19 enp0s19", "link pci-0000:00:0a.0",
    "link pci-0000:01:02.0-scsi-0:0:0:1", "link ata-QEMU_HARDDISK_QM00005", "link pci-0000:00:07.0-ata-1",
    "link ata-QEMU_DVD-ROM_QM00003",
)  # fmt: skip
EXPECTED = {
    ("pc", "kvorum"): ON_PC,
    ("pc", "pve"): (*ON_PC, BY_ID, "mounted lost+found marker"),
    ("q35", "kvorum"): (
        f"card {FIRST} ens18 enp1s18", f"card {SECOND} ens19 enp1s19", "link pci-0000:01:0a.0",
        "link pci-0000:02:02.0-scsi-0:0:0:1", "link ata-QEMU_HARDDISK_QM00013", "link pci-0000:01:07.0-ata-1",
        "link ata-QEMU_DVD-ROM_QM00005",
    ),
    ("q35", "pve"): (
        f"card {FIRST} enp6s18 enp6s18", f"card {SECOND} enp6s19 enp6s19", "link pci-0000:06:0a.0",
        "link pci-0000:09:02.0-scsi-0:0:0:1", "link ata-QEMU_HARDDISK_QM00013", "link pci-0000:06:07.0-ata-1",
        "link ata-QEMU_DVD-ROM_QM00003", BY_ID, "mounted lost+found marker",
        f"address enp6s18 {udev_guest.ADDRESS}/16",
    ),
}  # fmt: skip


@pytest.mark.parametrize(("machine", "layout"), EXPECTED)
def test_a_guest_finds_its_cards_and_disks_under_these_names(
    cluster: Cluster, guest: GuestFactory, tmp_path: Path, machine: str, layout: str
) -> None:
    shared = cluster.lab.places.shared
    for file in udev_guest.build().iterdir():
        shutil.copyfile(file, shared / f"udev-{file.name}")
        (shared / f"udev-{file.name}").chmod(0o644)
    (tmp_path / "marker").touch()
    subprocess.run(["mkfs.ext4", "-qF", "-d", tmp_path, shared / "udev-data.raw", "8M"], check=True)
    boot = ["-kernel", "/mnt/shared/udev-vmlinuz", "-initrd", "/mnt/shared/udev-initrd"]
    vmid = guest(
        "n1", "--machine", machine, *(("--machine.layout", layout) if layout == "pve" else ()),
        "--memory", "384", "--cpu", "qemu64", "--serial0", "socket", "--scsihw", "virtio-scsi-single",
        "--net0", f"virtio={FIRST},bridge=vmbr0", "--net1", f"virtio={SECOND},bridge=vmbr0",
        "--virtio0", f"{SHARED}:0.001,format=raw", "--sata0", f"{SHARED}:0.001", "--ide2", "none,media=cdrom",
        "--scsi1", f"{SHARED}:0,import-from=/mnt/shared/udev-data.raw",
        "--args", shlex.join([*boot, "-append", udev_guest.KERNEL_ARGUMENTS]),
    )  # fmt: skip
    cluster.run_ok("n1", "qm", "start", str(vmid))
    config = cluster.run_ok("n1", "qm", "config", str(vmid))
    disk = cluster.run_ok("n1", "pvesm", "path", config.partition("virtio0: ")[2].partition(",")[0]).strip()
    cluster.until("n1", f"grep -q '{udev_guest.END}' {disk}", timeout_s=400)
    report = cluster.run_ok("n1", "cat", disk).rstrip("\0")
    print(report)
    assert {*EXPECTED[machine, layout]} <= {*report.splitlines()}
    if layout == "kvorum":
        assert "link scsi-" not in report and "mounted" not in report
    elif machine == "q35":
        open_network(cluster)
        cluster.until("n1", f"ping -c 1 -W 1 {udev_guest.ADDRESS}")
