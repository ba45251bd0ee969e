"""Decides whether the tests can keep their temporary files in memory, where fsync takes no time.

No test needs a real disk. The lab simulates a power cut by killing processes, and its lossy disk simulates
the lost writes.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import psutil

PATH = Path("/dev/shm")
NEEDED_BYTES = 12 << 30
"""The space for two labs with their guests and disk images, plus a reserve."""


def is_usable() -> bool:
    """Returns whether ``PATH`` has enough space and supports everything that the tests need.

    They need to run programs from it, and they use direct I/O and extended attributes. A tmpfs supports the
    last two since Linux 6.6.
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
