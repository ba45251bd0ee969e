"""Reads a few blocks of a volume past the page cache, to learn whether its device works.

The functions block, for ever on a device that hangs. Call them with ``in_own_thread``.
"""

from __future__ import annotations

import errno
import io
import mmap
import os
import secrets
from pathlib import Path

HANG_S = 120.0
"""A device that leaves a read unanswered for so long has failed. Linux then warns of a hung task."""
_BLOCK = 4096
_DEVICE_ERRORS = (errno.EIO, errno.ENXIO, errno.ENODEV, errno.ENODATA, errno.EUCLEAN, errno.EBADMSG)


def read_error(path: Path) -> str:
    """Returns the device's error for a volume's first block or for a random one, or "".

    The random block gets past the cache of ZFS. A missing file is no error, because QEMU can go on with it.
    """
    try:
        with _open_direct(path) as file, mmap.mmap(-1, _BLOCK) as aligned:
            blocks = max(1, file.seek(0, os.SEEK_END) // _BLOCK)
            for block in (0, secrets.randbelow(blocks)):
                os.preadv(file.fileno(), [aligned], block * _BLOCK)
    except OSError as error:
        return str(error.strerror) if error.errno in _DEVICE_ERRORS else ""
    return ""


def _open_direct(path: Path) -> io.FileIO:
    try:
        return io.FileIO(os.open(path, os.O_RDONLY | os.O_DIRECT))
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return io.FileIO(path)


def length(path: Path) -> int:
    """Returns the size of a file or a device in bytes. Raises ``OSError``."""
    with io.FileIO(path) as file:
        return file.seek(0, os.SEEK_END)
