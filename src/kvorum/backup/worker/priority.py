"""Lowers the priority of this process, so that guests are not slowed down."""

from __future__ import annotations

import contextlib
import ctypes
import os
import platform
import struct
import time
from pathlib import Path

import psutil

NICE = 10
SLICE_NS = 100_000
"""The shortest time slice that Linux allows."""
_SESSION = Path("/proc/self/autogroup")
_SESSION_ATTEMPTS = 20
_SCHED_SETATTR = {"x86_64": 314, "aarch64": 274}
"""The system call number of ``sched_setattr``, for which glibc has no wrapper before version 2.41."""


def yield_to_guests(ionice: int) -> None:
    """Lower this process's CPU and I/O priority, as far as the system allows. New threads inherit both.

    ``ionice`` is a best-effort I/O priority from 0 to 7, or 8 for the idle class.
    """
    with contextlib.suppress(psutil.Error, OSError):
        os.nice(NICE)
        if ionice == 8:
            psutil.Process().ionice(psutil.IOPRIO_CLASS_IDLE)
        else:
            psutil.Process().ionice(psutil.IOPRIO_CLASS_BE, ionice)
    with contextlib.suppress(OSError):
        _lower_session()
    _shorten_slices()


def _lower_session() -> None:
    """Lower the priority of this process's session. Raises ``OSError``.

    Outside a systemd scope, Linux shares the CPU equally between sessions (autogroups), and a nice value
    counts only within its session.
    """
    for _ in range(_SESSION_ATTEMPTS):
        try:
            _SESSION.write_text(str(NICE))
            return
        except BlockingIOError:  # only root may do this within 0.1 s after any other process has done it
            time.sleep(0.1)


def _shorten_slices() -> None:
    """Shorten this thread's time slice, so that a guest need not wait milliseconds for a CPU.

    A guest needs a CPU each time one of its disk accesses completes. Since Linux 6.12, the guest must wait
    until the running thread has used up its time slice, even if that thread has a low priority. On older
    kernels, this function has no effect.
    """
    if number := _SCHED_SETATTR.get(platform.machine()):
        # The fields of struct sched_attr: size, policy (0 is the normal one), flags, nice, priority, runtime
        # (which sets the time slice), deadline and period.
        attributes = struct.pack("=IIQiIQQQ", 48, 0, 0, os.nice(0), 0, SLICE_NS, 0, 0)
        ctypes.CDLL(None).syscall(number, 0, attributes, 0)
