"""Describes the I/O errors that QEMU meets on a full or failing storage. Does no I/O.

By default (``werror=enospc``), QEMU pauses a guest if there is no space for a write, and passes any other
error on to the guest. It repeats the write when the guest is resumed (QEMU's QMP reference, BLOCK_IO_ERROR).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from kvorum.guests.model.vm_config import VmConfig

WAITS_FOR_REPLICA = (
    "a write to its synchronous replica has failed; the VM goes on by itself as soon as the cluster has "
    "recorded that, which needs quorum"
)
_NO_SPACE = "no space left"
_BAD_REQUESTS = frozenset(
    map(os.strerror, (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP, errno.ECANCELED, errno.ENOMEM))
)
"""The errors that a guest can get from a healthy disk, for example by writing to a read-only one."""


class IoError(msgspec.Struct, frozen=True, kw_only=True):
    """A failed access to a guest's disk. It is stored, so fields may only be added."""

    key: str
    """The disk's key, or "" if it is unknown."""
    volume: str
    cause: str
    at: float
    """Unix seconds."""
    is_full: bool = False
    is_read: bool = False
    blames_storage: bool = True
    """Whether the disk's own storage is known to be the cause, and neither a replica nor a bad request."""

    @property
    def reason(self) -> str:
        """A clause that names the cause and the disk."""
        return f"{self.cause} at " + (f"{self.key} ('{self.volume}')" if self.key else "one of its disks")

    def remedy(self, vmid: int) -> str:
        """Returns a clause that says how a VM goes on which this error has paused."""
        first = "free some space on its storage" if self.is_full else "check its storage"
        return f"{first}, then run 'qm resume {vmid}'"


def from_event(config: VmConfig, data: Mapping[str, Any], now: float, *, is_local: bool) -> IoError:
    """Returns the error in a BLOCK_IO_ERROR event. ``is_local`` rules out a synchronous replica."""
    key = _disk_key(config, str(data.get("node-name", "")), str(data.get("qom-path", "")))
    text = data.get("reason", "I/O error")
    is_full = data.get("nospace") or text == os.strerror(errno.EDQUOT)
    cause = _NO_SPACE if is_full else f"{data.get('operation', 'an access')} failed: {text}"
    error = _error(config, key, cause, now, is_local and text not in _BAD_REQUESTS)
    return msgspec.structs.replace(error, is_read=data.get("operation") == "read")


def from_status(
    config: VmConfig, devices: Sequence[Mapping[str, Any]], now: float, *, is_local: bool
) -> IoError:
    """Like ``from_event``, for a paused guest whose event was missed. ``devices`` is from ``query-block``."""
    for device in devices:
        status = device.get("io-status", "ok")
        if status != "ok":
            inserted = device.get("inserted") or {}
            key = _disk_key(config, str(inserted.get("node-name", "")), str(device.get("qdev", "")))
            return _error(config, key, _NO_SPACE if status == "nospace" else "I/O error", now, is_local)
    return _error(config, "", "I/O error", now, is_local)


def _disk_key(config: VmConfig, node: str, path: str) -> str:
    """Returns a disk's key, such as ``scsi0``, or an empty string if no disk matches.

    The disk can match by its block node's name (``node``) or by its QOM path (``path``).
    """
    parts = {*path.split("/"), *node.split("-")}  # QEMU 7.2 has no path, and its node may be a filter
    return next((key for key in config.disks if key in parts), "")


def _error(config: VmConfig, key: str, cause: str, now: float, blames_storage: bool) -> IoError:
    volume, is_full = config.disks[key].file if key else "", cause == _NO_SPACE
    return IoError(
        key=key, volume=volume, cause=cause, at=now, is_full=is_full, blames_storage=blames_storage
    )
