"""Tests that snapshots migrate and fail over on real zvols and real LVM-thin (``snapshots_walk.py``)."""

from __future__ import annotations

import pytest
from lab_cluster import SCRIPTS
from lab_tools.vm import PYTHON, Vm
from soak.lvm.test_lvm import copy_test_helpers, prepare

pytestmark = pytest.mark.timeout(4 * 3600)
WALK = SCRIPTS / "snapshots_walk.py"
CHECKS = ("migration", "failover")


def walk(machine: Vm, kind: str, check: str) -> None:
    prepare(machine)
    copy_test_helpers(machine)
    command = ("env", "PYTHONPATH=/opt/tests", PYTHON, "-", kind, check)
    assert "done" in machine.run(*command, input=WALK.read_text(), timeout_s=3600).stdout


@pytest.mark.parametrize("check", CHECKS)
def test_snapshots_on_lvm_thin_arrive_byte_for_byte(large_kernel: Vm, check: str) -> None:
    walk(large_kernel, "lvmthin", check)


@pytest.mark.parametrize("check", CHECKS)
def test_snapshots_on_zvols_arrive_byte_for_byte(zfs_kernel: Vm, check: str) -> None:
    zfs_kernel.run("modprobe", "zfs")
    walk(zfs_kernel, "zfspool", check)
