"""Copies a file by sharing its blocks (ioctl_ficlone(2)).

On btrfs and XFS, this copies a raw image instantly. The copy takes space only for data that changes later.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_FICLONE = 0x40049409
_CANT = frozenset(
    {errno.EOPNOTSUPP, errno.ENOTTY, errno.EXDEV, errno.EINVAL, errno.ETXTBSY, errno.EPERM, errno.EAGAIN}
)
"""The errors after which the caller falls back to an ordinary copy, which reports any real problem.

They occur for file systems without this feature, two different file systems, special files, mixed
copy-on-write settings, immutable files, and blocks that are not on disk yet (ZFS).
"""

_FIRST_BLOCK_BYTES = 4096
"""qemu-img allocates the first block of a new raw image, so that QEMU can detect the alignment."""


def share(source: Path, target: Path) -> bool:
    """Reflink ``source`` to ``target``, which must be empty or missing. Returns whether that was possible.

    A target that is larger keeps its size. A preallocated target is left unchanged, and the result is
    ``False``. Blocks. Raises ``OSError``.
    """
    with _opened(source, os.O_RDONLY) as read, _opened(target, os.O_RDWR | os.O_CREAT) as written:
        found = os.fstat(written)
        if found.st_blocks * 512 > _FIRST_BLOCK_BYTES:
            return False
        try:
            fcntl.ioctl(written, _FICLONE, read)
        except OSError as error:
            if error.errno in _CANT:
                return False
            raise
        if os.fstat(written).st_size < found.st_size:
            os.ftruncate(written, found.st_size)
    return True


@contextmanager
def _opened(path: Path, flags: int) -> Iterator[int]:
    descriptor = os.open(path, flags | os.O_CLOEXEC, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
