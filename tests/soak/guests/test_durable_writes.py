"""Runs the tests of durable writes with the QEMU of Debian's backports, whose SCSI disks offer FUA."""

from __future__ import annotations

from pathlib import Path

import node_qemu
import pytest
from system.guests.test_durable_writes import (  # noqa: F401
    pytestmark,
    storage,
    test_a_block_that_a_join_copies_to_a_replica,
    test_a_containers_commit,
    test_a_move_recovers_from_a_daemon_that_dies_while_it_opens_the_copy,
    test_a_raw_disk_lies_directly_on_its_file_and_still_makes_holes,
    test_a_vms_write,
    world,
)


@pytest.fixture
def qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node_qemu.use_backport(monkeypatch, tmp_path)
