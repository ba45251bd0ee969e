"""Tests the remedy for Docker and ufw on Debian's kernel, which has iptables' matches as modules."""

from __future__ import annotations

from pathlib import Path

import pytest
from lab_cluster import SCRIPTS
from lab_fixtures import kernel_image
from lab_tools.vm import Vm
from lab_tools.vm_image import UNUSED

from kvorum.devtools.lab.guest.packages import Apt
from kvorum.devtools.lab.rootfs import write_disk

pytestmark = pytest.mark.timeout(3600)
INSTALL = """
mount -o ro /dev/vdc /mnt
mount -t overlay -o lowerdir=/usr:/mnt/usr usr /usr
cp -r /mnt/etc/ufw /etc; cp /mnt/etc/default/ufw /etc/default
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
mount -t cgroup2 none /sys/fs/cgroup
modprobe -a bridge br_netfilter veth vxlan
"""


def test_guests_on_two_nodes_work_once_the_remedy_is_applied(tmp_path: Path) -> None:
    (apt := Apt(tmp_path / "apt")).update()
    packages = [each for each in apt.closure(("docker.io", "ufw")) if not each.startswith(UNUSED)]
    apt.unpack(packages, tmp_path / "root")
    write_disk(tmp_path / "root", disk := tmp_path / "packages.raw")
    drive = ("-drive", f"file={disk},format=raw,if=virtio,readonly=on")
    with Vm(kernel_image(zfs=False), tmp_path, 2048, drive) as machine:
        machine.shell(INSTALL)
        machine.shell("cat >/opt/vnet_packets.py", input=(SCRIPTS / "vnet_packets.py").read_text())
        machine.python((SCRIPTS / "filtered_packets.py").read_text(), timeout_s=3000)
