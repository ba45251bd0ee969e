"""Tests containers' volumes on real zvols."""

from __future__ import annotations

import pytest
from lab_tools.vm import Vm
from soak.containers.test_container_volumes import walk

pytestmark = pytest.mark.timeout(4 * 3600)


def test_a_volume_on_zfs_grows_and_waits_for_room(zfs_kernel: Vm) -> None:
    walk(zfs_kernel, "zfs")
