"""Tests HA's pause with real clients and servers of NFS and SMB, and with a real QEMU.

``paused_on_nas.py`` has the steps, and runs inside the test machine. KVORUM_OUTAGE_S sets the pause's length.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import counting_guest
import pytest
from lab_cluster import SCRIPTS
from lab_nas import nas_machine, run_steps
from lab_tools.vm import PYTHON, Vm

pytestmark = pytest.mark.timeout(3600)
SETUP = "mount -t cgroup2 none /sys/fs/cgroup; start_nas 90; add_client 1"
STEPS = f"on n1 {PYTHON} /tmp/paused_on_nas.py"


@pytest.fixture
def nas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vm]:
    folder = tmp_path_factory.mktemp("vm")
    counting_guest.write_image(image := folder / "counting.raw", disks=1)
    with nas_machine(folder, SETUP, SCRIPTS / "paused_on_nas.py", image) as machine:
        yield machine


def test_a_frozen_writers_last_write_lands_late_unless_its_storages_ports_are_muted(nas: Vm) -> None:
    run_steps(nas, f"{STEPS} late-writes")


def test_guests_write_again_after_a_long_pause_and_restart_only_if_their_locks_are_lost(nas: Vm) -> None:
    run_steps(nas, f"{STEPS} outage {os.environ.get('KVORUM_OUTAGE_S', '300')}")
