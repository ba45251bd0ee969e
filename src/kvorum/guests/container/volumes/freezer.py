"""Freezes file systems until its input ends: ``freezer.py SECONDS FOLDER...``.

It is a process of its own, so that it also thaws them if pvedaemon dies or hangs. It prints one line when
they are frozen: the reasons for those that are not. It ends with ``LATE`` if SECONDS have passed.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import select
import signal
import sys

LATE = 3
_FREEZE, _THAW = 0xC0045877, 0xC0045878  # linux/fs.h


def thaw(folder: str) -> None:
    """Thaw the file system that is mounted at ``folder``, if it is frozen. This blocks."""
    with contextlib.suppress(OSError):
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            fcntl.ioctl(descriptor, _THAW, 0)
        finally:
            os.close(descriptor)


def main(seconds: float, folders: list[str]) -> int:
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    opened = {folder: os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW) for folder in folders}
    for descriptor in (*opened.values(), *opened.values()):  # so that little is left for the frozen time
        ctypes.CDLL(None).syncfs(descriptor)
    failures = []
    with contextlib.ExitStack() as stack:
        for folder, descriptor in opened.items():
            try:
                fcntl.ioctl(descriptor, _FREEZE, 0)
                stack.callback(thaw, folder)
            except OSError as error:
                failures.append(f"{folder.rpartition('/')[2]}: {error.strerror}")
        os.write(1, f"{'; '.join(failures)}\n".encode())
        return 0 if select.select([0], [], [], seconds)[0] else LATE


if __name__ == "__main__":
    sys.exit(main(float(sys.argv[1]), sys.argv[2:]))
