"""Tests the list, the wipe and the making of storages on a real kernel's disks."""

from __future__ import annotations

from pathlib import Path

import pytest
from lab_cluster import SCRIPTS, roots_of
from lab_tools.vm import Vm, image_of

from kvorum.devtools.lab.plan import Plan

STEPS = ["directory", "partitions", "lvm", "thick", "zfs", "crashes"]


@pytest.mark.timeout(1800)
def test_only_empty_disks_are_used_and_only_idle_ones_are_wiped(tmp_path: Path) -> None:
    options = []
    for name, device in (("NVME1", "nvme"), ("VIRT1", "virtio-blk-pci,addr=0x10")):
        with (tmp_path / name).open("wb") as file:
            file.truncate(1 << 30)
        options += ["-drive", f"file={tmp_path / name},format=raw,if=none,id={name}"]
        options += ["-device", f"{device},drive={name},serial={name}"]
    with Vm(image_of(roots_of(Plan(1))["node"]), tmp_path, options=options) as vm:
        vm.start_udev()
        vm.shell("modprobe -a nvme dm_thin_pool; udevadm trigger; udevadm settle")
        script = (SCRIPTS / "node_disks_walk.py").read_text()
        assert vm.python(script, *STEPS, timeout_s=900).split() == STEPS
