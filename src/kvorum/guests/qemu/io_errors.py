"""Explains why QEMU has paused a guest after an I/O error on a full or failing storage. Does no I/O.

By default (``werror=enospc``), QEMU pauses a guest if there is no space for a write. QEMU repeats the write
when the guest is resumed (QEMU's QMP reference, BLOCK_IO_ERROR).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from kvorum.guests.qemu.block_nodes import names
from kvorum.guests.vm.config import VmConfig

WAITS_FOR_REPLICA = (
    "a write to its synchronous replica has failed; the VM goes on by itself as soon as the cluster has "
    "recorded that, which needs quorum"
)
_NO_SPACE = "no space left"


def message_from_event(config: VmConfig, data: Mapping[str, Any]) -> str:
    """Returns a message that explains a BLOCK_IO_ERROR event and tells the admin what to do."""
    key = _disk_key(config, str(data.get("node-name", "")), str(data.get("qom-path", "")))
    reason = f"{data.get('operation', 'an access')} failed: {data.get('reason', 'I/O error')}"
    return _format_message(config, key, _NO_SPACE if data.get("nospace") else reason)


def message_from_status(config: VmConfig, devices: Sequence[Mapping[str, Any]]) -> str:
    """Returns a message that explains which I/O error has paused a guest and tells the admin what to do.

    ``devices`` is the answer to ``query-block``. Use this if the daemon has missed the BLOCK_IO_ERROR event,
    for example because the guest was paused before the daemon started.
    """
    for device in devices:
        status = device.get("io-status", "ok")
        if status != "ok":
            inserted = device.get("inserted") or {}
            key = _disk_key(config, str(inserted.get("node-name", "")), str(device.get("qdev", "")))
            return _format_message(config, key, _NO_SPACE if status == "nospace" else "I/O error")
    return _format_message(config, "", "I/O error")


def _disk_key(config: VmConfig, node: str, path: str) -> str:
    """Returns a disk's key, such as ``scsi0``, or an empty string if no disk matches.

    The disk can match by its block node's name (``node``) or by its QOM path (``path``).
    """
    parts = path.split("/")
    return next((key for key in config.disks if node in names(key) or key in parts), "")


def _format_message(config: VmConfig, key: str, cause: str) -> str:
    disk = config.disks.get(key)
    location = f"{key} ('{disk.file}')" if disk is not None else "one of its disks"
    remedy = "free some space on its storage" if cause == _NO_SPACE else "check its storage"
    return f"{cause} at {location}; {remedy}, then run 'qm resume {config.vmid}'"
