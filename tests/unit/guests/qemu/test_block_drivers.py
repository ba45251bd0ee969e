"""Tests that every block node of a volume uses the QEMU driver that can open its path."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.guests.model.config import Disk
from kvorum.guests.qemu.disks import Drive, blockdev
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon


@pytest.mark.parametrize(
    ("path", "driver"),
    [
        ("/var/lib/vz/images/100/vm-100-disk-0.raw", "file"),
        ("/dev/shm/images/100/vm-100-disk-0.raw", "file"),
        ("/development/vm-100-disk-0.raw", "file"),
        ("/dev/zvol/tank/vm-100-disk-0", "host_device"),
        ("/dev/shmem/vm-100-disk-0", "host_device"),
    ],
)
def test_only_a_device_is_opened_as_a_device(path, driver):
    clone = Drive(path, "qcow2", backing=Drive(path, "raw"))
    node = blockdev("scsi0", Disk.parse("local:100/vm-100-disk-0.qcow2"), clone)
    exported = storage_daemon.node(Source(Path(path), "raw"))
    assert [block_node["file"]["driver"] for block_node in (node, node["backing"], exported)] == [driver] * 3


def test_only_one_module_names_the_driver_for_devices():
    source = Path(__file__).parents[4] / "src"
    assert [file.name for file in source.rglob("*.py") if '"host_device"' in file.read_text()] == [
        "protocol.py"
    ]
