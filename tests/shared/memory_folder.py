"""Decides whether the tests can keep their temporary files in memory, which saves them the waits for fsync.

No test needs a real disk. A lab's power cut kills processes, and its lossy disk simulates the lost writes.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import psutil

PATH = Path("/dev/shm")
NEEDED_BYTES = 12 << 30
"""Two labs with their guests and disk images, and a reserve."""


def is_usable() -> bool:
    """Returns whether ``PATH`` is large enough and has the features of a disk that the tests use.

    A tmpfs has direct I/O and extended attributes since Linux 6.6.
    """
    try:
        space = os.statvfs(PATH)
        free = min(space.f_bavail * space.f_frsize, psutil.virtual_memory().available)
        if free < NEEDED_BYTES or space.f_flag & os.ST_NOEXEC:
            return False
        with tempfile.NamedTemporaryFile(dir=PATH) as probe:
            os.close(os.open(probe.name, os.O_RDWR | os.O_DIRECT))
            os.setxattr(probe.name, "user.probe", b"")
    except OSError:
        return False
    return True
