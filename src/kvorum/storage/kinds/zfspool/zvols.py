"""Waits for the block devices of ZFS volumes, ``/dev/zvol/POOL/NAME``. All functions block.

These paths are symbolic links, which udev updates only some time after the ``zfs`` command has ended. Until
then, an outdated link can lead to the device of another volume, because the kernel reuses device numbers. So
this module opens the device and asks it, with an ioctl, which volume it belongs to.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from pathlib import Path

from kvorum.core import programs
from kvorum.storage.errors import StorageError

DEVICES = Path("/dev/zvol")
DEADLINE_S = 10.0
_PAUSE_S = 0.02
_SETTLE = ("udevadm", "settle")
_GET_NAME = 0x8100127D
"""The ioctl that returns the name of a zvol: ``BLKZNAME`` in OpenZFS's sys/fs/zfs.h."""
_NAME_BYTES = 256


def is_ready(path: Path) -> bool:
    """Returns whether the link ``/dev/zvol/POOL/NAME`` really leads to the device of ``POOL/NAME``."""
    return _zvol_name(path) == str(path.relative_to(DEVICES))


def await_device(path: Path) -> None:
    """Wait until a new or renamed volume can be used. Raises ``StorageError``."""
    deadline = time.monotonic() + DEADLINE_S
    while not is_ready(path):
        if time.monotonic() > deadline:
            raise StorageError(
                f"'{path}' did not appear within {DEADLINE_S:g} s; check whether udev is running"
            )
        time.sleep(_PAUSE_S)


def await_new_device(path: Path) -> None:
    """Like ``await_device``, for a volume that was just created or cloned.

    Its link can appear, vanish and appear again. So this first lets udev handle its pending events.
    """
    with contextlib.suppress(OSError):  # udev may be busy with other devices
        programs.run_blocking(_SETTLE, DEADLINE_S)
    await_device(path)


def await_removal(path: Path) -> None:
    """Wait until udev has removed ``path``, the symlink to a volume that was destroyed or renamed.

    Gives up without an error after ``DEADLINE_S``.
    """
    deadline = time.monotonic() + DEADLINE_S
    while path.is_symlink() and not is_ready(path) and time.monotonic() < deadline:
        time.sleep(_PAUSE_S)


def _zvol_name(path: Path) -> str:
    """Returns the name of the zvol behind a device, or "" if the path is not a zvol."""
    name = bytearray(_NAME_BYTES)
    try:
        device = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        fcntl.ioctl(device, _GET_NAME, name)
    except OSError:
        return ""
    finally:
        os.close(device)
    return os.fsdecode(bytes(name).partition(b"\0")[0])
