"""Repeats a look at a qcow2 image that another process is changing, and spares one at an unchanged image.

Each new or deleted snapshot moves the image's table of snapshots, and frees the old one. A reader without the
image's lock may have read the header just before, and then finds zeroes or other data in place of the table.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path

from kvorum.storage.errors import StorageError
from kvorum.storage.images import qcow2_snapshots
from kvorum.storage.images.delegations import open_to_read

ATTEMPTS = 50
TIMEOUT_S = 5.0
"""The call may have failed because the image's file system no longer answers."""
_HEAD_BYTES, _IMAGES = 64 << 10, 256


class LastLooks[T]:
    """Keeps what was last read about each image. One task often asks several times, at 40 ms a call."""

    def __init__(self) -> None:
        self._known: dict[Path, tuple[object, T]] = {}

    async def of(self, path: Path, read: Callable[[], Awaitable[T]]) -> T:
        """Returns the result of ``read``, or its last result if the file has not changed since."""
        before = await _in_time(_fingerprint, path)
        if (known := self._known.get(path)) is not None and known[0] == before:
            return known[1]
        result = await read()
        if before is not None and before == await _in_time(_fingerprint, path):
            if len(self._known) >= _IMAGES:
                self._known.clear()
            self._known[path] = before, result
        return result


def _fingerprint(path: Path) -> object | None:
    """A file's times can be coarse. So its header counts too, which says where its snapshots are listed."""
    try:
        if not stat.S_ISREG(path.stat().st_mode):  # a device's times tell nothing
            return None
        with open_to_read(path) as file:
            facts, head = os.fstat(file.fileno()), hashlib.sha256(file.read(_HEAD_BYTES)).digest()
    except OSError:
        return None
    place = facts.st_dev, facts.st_ino, facts.st_size, facts.st_blocks
    return place, facts.st_mtime_ns, facts.st_ctime_ns, head, qcow2_snapshots.table(path)


async def despite_new_snapshots[T](
    path: Path, read: Callable[[], Awaitable[T]], is_suspect: Callable[[T | StorageError], bool]
) -> T:
    """Returns the result of ``read``, or raises its error.

    A suspect result or error counts only if the image's snapshots were the same before and after that call.
    """
    before = None
    for attempts_left in reversed(range(ATTEMPTS)):
        outcome: T | StorageError
        try:
            outcome = await read()
        except StorageError as error:
            outcome = error
        if not (attempts_left and is_suspect(outcome)):
            break
        if (after := await _in_time(qcow2_snapshots.table, path)) is None or after == before:
            break
        before = after
    if isinstance(outcome, StorageError):
        raise outcome
    return outcome


async def _in_time(look: Callable[[Path], object], path: Path) -> object | None:
    try:
        async with asyncio.timeout(TIMEOUT_S):
            return await asyncio.to_thread(look, path)
    except TimeoutError:
        return None
