"""Checks whether the database's folder is writable, and whether its file system is copy-on-write."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

TEMPORARY_ERRORS = {
    errno.ENOSPC: "its disk is full; free some space",
    errno.EDQUOT: "its disk quota is used up; free some space",
    errno.EROFS: "its file system is read-only; see 'dmesg' for disk errors, then mount it writable",
}
"""Maps the errno of each temporary write error to advice for the administrator.

A failed sync is never treated as temporary, because nobody knows afterwards which data reached the disk.
"""
_COPY_ON_WRITE = {0x9123683E: "btrfs", 0xCA451A4E: "bcachefs"}
_PROBE_BYTES = 64 * 1024


def probe_write_error(folder: Path) -> OSError | None:
    """Write a test file in ``folder`` to find out whether its disk is full or read-only.

    Returns the error if its errno is in ``TEMPORARY_ERRORS``. Returns ``None`` after a success or any other
    error.
    """
    try:
        with tempfile.TemporaryFile(dir=folder, buffering=0) as probe:
            remaining = _PROBE_BYTES
            while remaining:
                remaining -= probe.write(bytes(remaining))
    except OSError as error:
        return error if error.errno in TEMPORARY_ERRORS else None
    return None


def copies_on_write(folder: Path) -> bool:
    """Returns whether ``folder`` is on a copy-on-write file system, according to statfs(2).

    On such a file system, even overwriting data needs free space. So writing to a mapped file is unsafe: on a
    full disk, the process gets SIGBUS.
    """
    statfs_result = ctypes.create_string_buffer(256)
    if ctypes.CDLL(None).statfs(os.fsencode(folder), statfs_result):
        return False
    return int.from_bytes(statfs_result.raw[:8], "little") & 0xFFFFFFFF in _COPY_ON_WRITE


@contextlib.contextmanager
def temporary_copy(path: Path) -> Iterator[Path]:
    """Copy a database and its journals to tmpfs, and yield the path of the copy.

    This is for a database that can't be opened in place, because its disk is full or read-only.
    """
    tmpfs = Path("/dev/shm")  # noqa: S108
    with tempfile.TemporaryDirectory(dir=tmpfs if os.access(tmpfs, os.W_OK) else None) as folder:
        for file in path.parent.glob(f"{path.name}*"):
            if file.name in {path.name + suffix for suffix in ("", "-wal", "-journal", "-log")}:
                shutil.copyfile(file, Path(folder) / file.name)
        yield Path(folder) / path.name
