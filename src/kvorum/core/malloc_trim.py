"""Releases unused memory to the kernel.

glibc would otherwise keep the pages that were freed after a large request or file.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)


def release_free_memory() -> None:
    """Release free memory (malloc_trim(3)). This takes some milliseconds and works only with glibc."""
    if _trim is not None:
        _trim(ctypes.c_size_t(0))


def resident_bytes() -> int:
    """Returns the resident memory of this process in bytes (proc_pid_statm(5)), including shared pages."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
