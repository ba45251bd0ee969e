"""Aborts the pending requests to /etc/pve when the store's daemon is killed.

This module runs as a helper process: ``python -I -S abort.py MOUNT_POINT``.

Without the helper, a killed daemon might never exit. One of the daemon's threads sends cache invalidations to
the kernel, and the kernel may block that thread until a request on the same directory is answered. If the
daemon is killed at that moment, there is a deadlock: the daemon can't exit until the request ends, and the
kernel aborts the request only after the daemon has exited.

The helper breaks this deadlock by aborting all requests. To save memory, this module imports only from the
standard library.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from types import FrameType

_PR_SET_PDEATHSIG = 1
_MNT_FORCE = 1
"""The flag of umount2(2) that aborts the pending requests, even if the unmount itself then fails."""


def end_requests(mount_point: str) -> None:
    """Abort all requests to the file system at ``mount_point``. The waiting programs get ECONNABORTED."""
    ctypes.CDLL(None).umount2(os.fsencode(mount_point), _MNT_FORCE)


def main(mount_point: str) -> None:
    """Wait for the daemon to die, and then abort the pending FUSE requests.

    After a normal unmount, the daemon closes this helper's stdin, and the helper simply exits.
    """

    def on_sigterm(_signal: int, _frame: FrameType | None) -> None:
        end_requests(mount_point)
        os._exit(0)

    for ignored in (signal.SIGINT, signal.SIGHUP):
        signal.signal(ignored, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, on_sigterm)
    # The kernel sends SIGTERM as soon as the helper's parent thread ends, even if other threads are blocked.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
    sys.stdin.readline()


if __name__ == "__main__":
    main(sys.argv[1])
