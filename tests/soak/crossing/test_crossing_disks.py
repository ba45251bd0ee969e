"""Tests that the disks of the crossing walk really fail, since the walk would also pass on healthy ones."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from crossing_disks import Disk, NodeDisks

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount the disks")
SYSTEM, DATA = "n1/state/file", "n1/state/vz/file"


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[NodeDisks]:
    disks = NodeDisks(tmp_path / "n1")
    try:
        disks.mount()
        yield disks
    finally:
        disks.unmount()


@pytest.mark.parametrize("name", [SYSTEM, DATA])
def test_a_power_cut_keeps_only_flushed_writes(disks: NodeDisks, tmp_path: Path, name: str) -> None:
    with (tmp_path / name).open("wb", buffering=0) as file:
        file.write(b"flushed")
        os.fsync(file.fileno())
        file.write(b" and more")
        disks.lose_power()
        disks.remount()
    assert (tmp_path / name).read_bytes() == b"flushed"


def test_a_failed_system_disk_refuses_writes_until_the_next_boot(disks: NodeDisks, tmp_path: Path) -> None:
    with (tmp_path / SYSTEM).open("wb", buffering=0) as file:
        disks.system.go_read_only()
        with pytest.raises(OSError, match="Read-only"):
            file.write(b"refused")
    (tmp_path / DATA).write_text("taken")
    disks.lose_power()
    disks.remount()
    (tmp_path / SYSTEM).write_text("taken")


def test_a_disk_boots_while_another_mount_namespace_holds_its_stopped_file_system(tmp_path: Path) -> None:
    folder = tmp_path / "mounted"
    disk = Disk(tmp_path / "image", folder)
    disk.mount()
    holding = ["unshare", "--mount", "cat"]
    try:
        with subprocess.Popen(holding, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as holder:
            holder.stdin.write(b"\n")
            holder.stdout.readline()
            disk.lose_power()
            subprocess.run(["umount", folder], check=True)
            disk.mount()
            (folder / "file").write_text("taken")
    finally:
        subprocess.run(["umount", folder], check=True)
