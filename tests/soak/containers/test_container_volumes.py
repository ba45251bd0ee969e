"""Tests containers' volumes on Debian's kernel, which has the NBD driver and may enlarge a mounted ext4."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SCRIPTS

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(1800)
WALK = SCRIPTS / "container_volumes_walk.py"
RULES = Path(__file__).parents[3] / "packaging/kvorum-guest-disks.rules"


def walk(machine: Vm, *checks: str) -> None:
    print(output := machine.python(WALK.read_text(), *checks, timeout_s=900))
    assert "done" in output


def test_served_volumes_survive_what_they_can_and_never_hang(real_kernel: Vm) -> None:
    walk(real_kernel, "held", "raw", "qcow2", "full")


def test_a_point_in_time_is_taken_and_mounted_through_the_kernels_driver(real_kernel: Vm) -> None:
    walk(real_kernel, "points")


def test_volumes_on_btrfs_and_thin_pools_grow_and_wait_for_room(real_kernel: Vm) -> None:
    real_kernel.run("tee", "/usr/lib/udev/rules.d/59-kvorum-guest-disks.rules", input=RULES.read_text())
    real_kernel.start_udev()
    walk(real_kernel, "btrfs", "thin", "unprobed")
