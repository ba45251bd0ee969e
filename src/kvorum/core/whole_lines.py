"""Appends to log files atomically: a full disk leaves no partial line."""

from __future__ import annotations

import errno
import os
from pathlib import Path

FLAGS = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW


def open_log(path: Path, mode: int = 0o640) -> int:
    """Open a log file for appending, creating it and its folder if needed. Raises ``OSError``."""
    path.parent.mkdir(parents=True, exist_ok=True)
    return os.open(path, FLAGS, mode)


def append(descriptor: int, data: bytes) -> int:
    """Append ``data`` and return the new file size. On ``OSError``, nothing has been appended.

    The file must have only one writer.
    """
    before = os.fstat(descriptor).st_size
    written = os.write(descriptor, data)
    if written < len(data):  # happens when the disk becomes full during a write
        os.ftruncate(descriptor, before)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    return before + written
