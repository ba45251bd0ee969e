"""Writes small files atomically and durably: a power failure leaves the old content or the new one.

For example, a file that says how to undo an interrupted operation needs this guarantee. This module syncs
both the file and its directory. If only the file were synced, a new file could vanish in a power failure
(fsync(2)).
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from pathlib import Path

from kvorum.core.background import to_its_end

TEMP_SUFFIX = ".new"
"""The suffix of the temporary file that ``write`` renames into place.

If a power failure leaves such a file behind, the file is safe to remove.
"""


async def in_thread[**P, T](function: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
    """Run ``function`` in a thread. If the caller is cancelled, wait until the thread ends.

    Use this only for local disks, because a network share can hang.
    """
    # A thread can't be cancelled. It could recreate a file that the caller's clean-up has just removed.
    return await to_its_end(asyncio.to_thread(function, *arguments, **keywords))


def write(path: Path, data: bytes, mode: int = 0o600, temp_suffix: str = TEMP_SUFFIX) -> None:
    """Replace a file, creating its directory if it is missing. Blocks on the disk. Raises ``OSError``."""
    if not path.parent.is_dir():
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        sync_folder(path.parent.parent)
    temp_path = path.with_name(path.name + temp_suffix)
    temp_path.unlink(missing_ok=True)
    try:
        descriptor = os.open(temp_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temp_path.replace(path)
    except OSError:
        temp_path.unlink(missing_ok=True)
        raise
    sync_folder(path.parent)


def remove(path: Path) -> None:
    """Remove a file durably, if it exists. Blocks on the disk. Raises ``OSError``."""
    if os.path.lexists(path):  # a read-only disk refuses to remove even a missing file
        path.unlink(missing_ok=True)
    sync_folder(path.parent)


def sync_file(path: Path) -> None:
    """Write to disk what any process has written to a file or a block device."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fdatasync(descriptor)
    finally:
        os.close(descriptor)


def sync_folder(folder: Path) -> None:
    """Sync a directory's entries to disk. Does nothing if the directory does not exist."""
    try:
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some network file systems can't sync a directory
            raise
    finally:
        os.close(descriptor)
