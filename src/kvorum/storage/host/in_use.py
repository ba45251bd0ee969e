"""Checks whether a QEMU process on this node has a file or block device open.

Storages run this check before they remove a disk.
"""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path

from kvorum.storage.errors import StorageError

_PROGRAM = "qemu-system"


def check_not_in_use(name: str, path: Path, proc: Path = Path("/proc")) -> None:
    """Raise ``StorageError`` if a QEMU has ``path`` open. ``name`` is the volume's name for the message.

    This call blocks. It sees only the processes that the current user may inspect. Root may inspect them all.
    """
    try:
        file_identity = _identity(path.stat())
    except OSError:
        return
    for process in proc.glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if not (process / "comm").read_text().startswith(_PROGRAM):
                continue
            for descriptor in (process / "fd").iterdir():
                with contextlib.suppress(OSError):
                    if _identity(descriptor.stat()) == file_identity:
                        raise StorageError(f"'{name}' is in use by QEMU (pid {process.name})")


def _identity(info: os.stat_result) -> tuple[int, int]:
    """Returns a key that identifies a file or block device, whichever path was used to reach it."""
    return (0, info.st_rdev) if stat.S_ISBLK(info.st_mode) else (info.st_dev, info.st_ino)
