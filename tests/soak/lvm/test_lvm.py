"""Tests the storage kinds ``lvmthin`` and ``lvm`` with Debian's kernel, LVM and udev (``lvm_walk.py``)."""

from __future__ import annotations

import base64
import io
import tarfile
from pathlib import Path

import pytest
from lab_cluster import SCRIPTS
from lab_tools.vm import PYTHON, Vm, add_test_helpers

pytestmark = pytest.mark.timeout(3600)
WALK = SCRIPTS / "lvm_walk.py"
RULES = Path(__file__).parents[3] / "packaging/kvorum-guest-disks.rules"
LONG = (
    "adoption", "thin_crashes", "thick_crashes", "full_pool", "guests_signatures", "twenty_disks",
    "other_node", "guests_group", "small_archive", "full_area", "own_pool", "thin_stamps", "thin_holes",
)  # fmt: skip


def prepare(machine: Vm) -> None:
    machine.run("tee", "/usr/lib/udev/rules.d/59-kvorum-guest-disks.rules", input=RULES.read_text())
    machine.run("modprobe", "-a", "loop", "dm_thin_pool")
    machine.start_udev()


def copy_test_helpers(machine: Vm) -> None:
    """Copy tests/shared, and the libraries that it imports, to /opt/tests."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        add_test_helpers(tar)
    encoded = base64.b64encode(archive.getvalue()).decode()
    machine.shell("mkdir -p /opt/tests; base64 -d | tar -xz -C /opt/tests", input=encoded)


@pytest.mark.parametrize("check", ["thin_disks", "thick_disks", *LONG])
def test_logical_volumes(real_kernel: Vm, check: str) -> None:
    prepare(real_kernel)
    assert "done" in real_kernel.python(WALK.read_text(), check, timeout_s=3300)


def test_real_lvm_behaves_like_the_fake(real_kernel: Vm) -> None:
    prepare(real_kernel)
    copy_test_helpers(real_kernel)
    command = ("env", "PYTHONPATH=/opt/tests", PYTHON, "-", "fakes_facts")
    assert "done" in real_kernel.run(*command, input=WALK.read_text(), timeout_s=3300).stdout


@pytest.mark.parametrize("checks", ["adoption firmware operations", "memory moves failover", "thinness"])
def test_guests_on_logical_volumes(large_kernel: Vm, checks: str) -> None:
    prepare(large_kernel)
    copy_test_helpers(large_kernel)
    script = WALK.with_name("lvm_guests.py").read_text()
    command = ("env", "PYTHONPATH=/opt/tests", PYTHON, "-", *checks.split())
    assert "done" in large_kernel.run(*command, input=script, timeout_s=3300).stdout
