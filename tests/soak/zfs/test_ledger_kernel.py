"""Runs one short walk of the ledger each on real LVM-thin and on real zvols (``ledger_on_pools.py``).

KVORUM_WALK_SEED and KVORUM_WALK_STEPS choose another walk.
"""

from __future__ import annotations

import os

import pytest
from lab_cluster import SCRIPTS
from lab_tools.vm import PYTHON, Vm
from soak.lvm.test_lvm import copy_test_helpers, prepare

SEED, STEPS = os.environ.get("KVORUM_WALK_SEED") or "43", os.environ.get("KVORUM_WALK_STEPS") or "20"
WALK_S = 300 * int(STEPS)
pytestmark = pytest.mark.timeout(3600 + WALK_S)


def walk(machine: Vm, kind: str) -> None:
    prepare(machine)
    copy_test_helpers(machine)
    command = ("env", "PYTHONPATH=/opt/tests", PYTHON, "-", kind, SEED, STEPS)
    done = machine.run(*command, input=(SCRIPTS / "ledger_on_pools.py").read_text(), timeout_s=WALK_S)
    print(done.stdout)
    assert "the walk has passed" in done.stdout


def test_no_mark_is_lost_on_lvm_thin(large_kernel: Vm) -> None:
    walk(large_kernel, "lvmthin")


def test_no_mark_is_lost_on_zvols(zfs_kernel: Vm) -> None:
    zfs_kernel.run("modprobe", "zfs")
    walk(zfs_kernel, "zfspool")
