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
import threading

LATE = 3
_FREEZE, _THAW = 0xC0045877, 0xC0045878  # linux/fs.h


def _open(folder: str) -> int:
    return os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)


def _thaw(descriptor: int) -> None:
    with contextlib.suppress(OSError):
        fcntl.ioctl(descriptor, _THAW, 0)


def thaw(folder: str) -> None:
    """Thaw the file system that is mounted at ``folder``, if it is frozen. This blocks."""
    with contextlib.suppress(OSError):
        _thaw(descriptor := _open(folder))
        os.close(descriptor)


def main(seconds: float, folders: list[str]) -> int:
    """A thread freezes, because a storage may hang meanwhile. Descriptors outlive a lazy unmount."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    opened, frozen, is_over = {folder: _open(folder) for folder in folders}, list[int](), threading.Event()
    for descriptor in (*opened.values(), *opened.values()):  # so that little is left for the frozen time
        ctypes.CDLL(None).syncfs(descriptor)

    def freeze() -> None:
        failures = []
        for folder, descriptor in opened.items():
            if is_over.is_set():
                return
            try:
                fcntl.ioctl(descriptor, _FREEZE, 0)
                frozen.append(descriptor)
            except OSError as error:
                failures.append(f"{folder.rpartition('/')[2]}: {error.strerror}")
        with contextlib.suppress(OSError):
            os.write(1, f"{'; '.join(failures)}\n".encode())

    (freezing := threading.Thread(target=freeze)).start()
    is_in_time = select.select([0], [], [], seconds)[0]
    is_over.set()
    for timeout in (0, None):  # first those that are frozen by now
        freezing.join(timeout)
        while frozen:
            _thaw(frozen.pop())
    return 0 if is_in_time else LATE


if __name__ == "__main__":
    sys.exit(main(float(sys.argv[1]), sys.argv[2:]))
