"""Tests that the error names the disk and the remedy when QEMU pauses a guest because a storage is full."""

from __future__ import annotations

from typing import Any

import pytest

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import io_errors

CONFIG = VmConfig.parse(100, "scsi0: one:100/vm-100-disk-0.qcow2\nscsi1: one:100/vm-100-disk-1.raw\n")
FULL = (
    "no space left at scsi1 ('one:100/vm-100-disk-1.raw'); free some space on its "
    "storage, then run 'qm resume 100'"
)


def message(error: io_errors.IoError) -> str:
    return f"{error.reason}; {error.remedy(100)}"


@pytest.mark.parametrize(
    "data",
    [
        {"node-name": "drive-scsi1", "qom-path": ""},
        {"node-name": "drive-scsi1-moved", "qom-path": ""},
        {"node-name": "mirror-scsi1", "qom-path": "/machine/peripheral/scsi1"},
        {"node-name": "", "qom-path": "/machine/peripheral/scsi1/virtio-backend"},
    ],
)
def test_the_disk_is_known_by_its_node_or_its_device(data: dict[str, Any]) -> None:
    event = {**data, "operation": "write", "action": "stop", "nospace": True, "reason": "No space left"}
    assert message(io_errors.from_event(CONFIG, event, 0, is_local=True)) == FULL


def test_another_failure_is_reported_with_its_reason() -> None:
    event = {
        "node-name": "drive-scsi0",
        "operation": "read",
        "nospace": False,
        "reason": "Input/output error",
    }
    assert message(io_errors.from_event(CONFIG, event, 0, is_local=True)).startswith(
        "read failed: Input/output error at scsi0 ('one:100/vm-100-disk-0.qcow2'); check"
    )


def test_a_guest_paused_before_the_daemon_started_is_diagnosed_from_its_devices() -> None:
    devices = [
        {"qdev": "scsi0", "io-status": "ok", "inserted": {"node-name": "drive-scsi0"}},
        {"qdev": "scsi1", "io-status": "nospace", "inserted": {"node-name": "drive-scsi1"}},
    ]
    assert message(io_errors.from_status(CONFIG, devices, 0, is_local=True)) == FULL
    assert message(io_errors.from_status(CONFIG, [], 0, is_local=True)).startswith(
        "I/O error at one of its disks"
    )


@pytest.mark.parametrize(
    ("reason", "has_failed"),
    [("Input/output error", True), ("Operation not permitted", False), ("Disk quota exceeded", False)],
)
def test_neither_a_bad_request_nor_a_quota_is_a_failure_of_the_disk(reason: str, has_failed: bool) -> None:
    error = io_errors.from_event(CONFIG, {"reason": reason}, 0, is_local=True)
    assert (error.blames_storage and not error.is_full) == has_failed
