"""Linux calls that a Python lacks if it was built for an old C library, as conda-forge's is.

Debian's Python has them all, so a server never loads ctypes for them.
"""

# ruff: noqa: TID251

from __future__ import annotations

import os
import signal

P_PIDFD = 3
"""Tells ``os.waitid`` that its id is a pidfd."""
_MFD_CLOEXEC = 1
_SYS_PIDFD_SEND_SIGNAL, _SYS_PIDFD_OPEN = 424, 434


def memfd_create(name: str, flags: int = _MFD_CLOEXEC) -> int:
    """Returns the descriptor of a new file that exists only in memory. Raises ``OSError``."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, flags)
    return _call("memfd_create", name.encode(), flags)


def pidfd_open(pid: int) -> int:
    """Returns a descriptor that becomes readable when the process ends. Raises ``OSError``."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call("syscall", _SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process of a pidfd, never to a later one with its pid. Raises ``OSError``."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _call("syscall", _SYS_PIDFD_SEND_SIGNAL, pidfd, number, None, 0)


def _call(function: str, *arguments: int | bytes | None) -> int:
    import ctypes  # lazy: it would slow the start of every command

    result: int = ctypes.CDLL(None, use_errno=True)[function](*arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
