"""Tests that a write which QEMU has reported as durable survives a power cut, with a guest's block nodes.

The write follows a flush, as the end of a journal's transaction does.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import crossing_disks
import node_qemu
import pytest

from kvorum.guests.container.volumes import kernel_nbd
from kvorum.guests.container.volumes.server import disk_of
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu.disks import Drive, blockdev, node_name
from kvorum.storage.blocks.nbd_handshake import REQUEST_MAGIC, receive_exactly

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount the disk")

WRITE, FLUSH, FUA, CAN_FUA = 1, 3, 1, 1 << 3
BLOCK = 4096


@pytest.fixture(params=[node_qemu.use, node_qemu.use_backport], ids=["stable", "backport"])
def host_disk(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[crossing_disks.Disk]:
    request.param(monkeypatch, tmp_path)
    disk = crossing_disks.Disk(tmp_path / "ext4", tmp_path / "storage")
    disk.mount()
    yield disk
    subprocess.run(["umount", tmp_path / "storage"], check=True)


def ask(connection: socket.socket, command: int, data: bytes = b"", flags: int = 0) -> None:
    connection.sendall(struct.pack(">IHHQQI", REQUEST_MAGIC, flags, command, 0, 0, len(data)) + data)
    assert receive_exactly(connection, 16)[4:8] == bytes(4)


def as_a_vm(connection: socket.socket, flags: int) -> None:
    """A device without a write cache marks each write with FUA."""
    ask(connection, WRITE, b"\2" * BLOCK, FUA)


def as_the_kernel(connection: socket.socket, flags: int) -> None:
    """Linux sends a flush in place of FUA to a device that lacks it."""
    ask(connection, WRITE, b"\2" * BLOCK, FUA if flags & CAN_FUA else 0)
    if not flags & CAN_FUA:
        ask(connection, FLUSH)


def survives(
    host_disk: crossing_disks.Disk,
    folder: Path,
    disk: Disk,
    format: str,
    write: Callable[[socket.socket, int], None],
) -> bool:
    """Returns whether the write is on a storage without O_DIRECT after a power cut."""
    image, address = folder / "storage/image", folder / "nbd"
    subprocess.run(["qemu-img", "create", "-q", "-f", format, image, "1M"], check=True)
    with image.open() as file:
        os.fsync(file.fileno())
    node = blockdev("scsi0", disk, Drive(str(image), format, direct_io=False))
    command = [
        "qemu-storage-daemon", "--blockdev", json.dumps(node), "--pidfile", folder / "pid",
        "--nbd-server", f"addr.type=unix,addr.path={address}",
        "--export", f"type=nbd,id=disk,name=disk,node-name={node_name('scsi0')},writable=on",
    ]  # fmt: skip
    with subprocess.Popen(command) as qemu:
        try:
            while not (folder / "pid").exists():
                assert qemu.poll() is None
                time.sleep(0.02)
            connection, _, flags = kernel_nbd._open_export(address, "disk")
            with connection:
                ask(connection, WRITE, b"\1" * BLOCK)
                ask(connection, FLUSH)
                write(connection, flags)
                host_disk.lose_power()
        finally:
            qemu.kill()
    subprocess.run(["umount", image.parent], check=True)
    host_disk.mount()
    reading = ["qemu-io", "-r", "-f", format, "-c", f"read -P 2 0 {BLOCK}", image]
    return subprocess.run(reading, check=False).returncode == 0


@pytest.mark.parametrize("format", ["raw", "qcow2"])
def test_a_containers_commit(host_disk: crossing_disks.Disk, tmp_path: Path, format: str) -> None:
    assert survives(host_disk, tmp_path, disk_of("local:100/image"), format, as_the_kernel)


SKIPS_SYNC = pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="QEMU 10's threads skip the sync of FUA after a flush"
)


@pytest.mark.parametrize("format", [pytest.param("raw", marks=SKIPS_SYNC), "qcow2"])
def test_a_vms_write_through(host_disk: crossing_disks.Disk, tmp_path: Path, format: str) -> None:
    assert survives(host_disk, tmp_path, Disk("local:100/image", {"cache": "writethrough"}), format, as_a_vm)
