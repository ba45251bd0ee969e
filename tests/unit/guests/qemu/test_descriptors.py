"""Tests that the daemon opens files for QEMU with the flags that QEMU expects."""

from __future__ import annotations

import os
from typing import Any

import pytest

from kvorum.guests.model.config import Disk
from kvorum.guests.qemu import descriptors
from kvorum.guests.qemu.disks import Drive, blockdev


@pytest.mark.parametrize("direct_io", [True, False])
@pytest.mark.parametrize("cache", ["", ",cache=writeback", ",cache=directsync", ",cache=writethrough"])
def test_a_file_is_opened_with_direct_io_if_its_block_node_uses_it(
    cache: str, direct_io: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = []
    monkeypatch.setattr(os, "open", lambda path, flag: flags.append(flag) or 7)
    disk = Disk.parse(f"local:iso/debian.iso,media=cdrom{cache}")
    drive = Drive("/debian.iso", "raw", direct_io, pass_fd=True)
    descriptors.open_one(100, "ide2", disk, drive)
    node: Any = blockdev("ide2", disk, drive)
    assert bool(flags[0] & os.O_DIRECT) == node["cache"]["direct"]
