"""Fills a logical volume with zeroes, so that no guest sees another guest's old data."""

from __future__ import annotations

import asyncio
import ctypes
import errno
import os
from pathlib import Path

from kvorum.core.current_task import current_log
from kvorum.core.task_lines import detail
from kvorum.storage.errors import StorageError

_STEP_BYTES = 256 << 20
"""The erasure can be stopped after each step."""
_END_BYTES = 4 << 20
_KEEP_SIZE, _PUNCH_HOLE, _ZERO_RANGE = 0x01, 0x02, 0x10
_LIBC = ctypes.CDLL(None, use_errno=True)


async def erase(path: Path, size_bytes: int) -> None:
    """Make a whole device read as zeroes, durably. Raises ``StorageError``."""
    for offset in range(0, size_bytes, _STEP_BYTES):
        try:
            await asyncio.to_thread(_zero, path, offset, min(_STEP_BYTES, size_bytes - offset))
        except OSError as error:
            raise StorageError(f"'{path}' can't be erased: {error.strerror}") from error
        if size_bytes > _STEP_BYTES and (log := current_log()) is not None:
            done = min(offset + _STEP_BYTES, size_bytes)
            log.progress(done / size_bytes, f"erasing {path.name}")
            if 10 * done // size_bytes > 10 * offset // size_bytes:
                log.line(detail(f"erasing {path.name}: {100 * done // size_bytes} %"))


def is_blank(path: Path) -> bool:
    """Returns whether a device has only zeroes at both ends, where all formats keep their signatures.

    This call blocks. Raises ``StorageError``.
    """
    try:
        with path.open("rb") as device:
            os.posix_fadvise(device.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # another node may have written
            start = device.read(_END_BYTES)
            device.seek(max(0, device.seek(0, os.SEEK_END) - _END_BYTES))
            return not (start + device.read()).strip(b"\0")
    except OSError as error:
        raise StorageError(f"'{path}' can't be read: {error.strerror}") from error


def _zero(path: Path, offset: int, length: int) -> None:
    """On a block device, a hole is a promise of zeroes that costs no writes; see fallocate(2)."""
    device = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        for mode in (_PUNCH_HOLE, _ZERO_RANGE):
            if not _LIBC.fallocate(device, mode | _KEEP_SIZE, ctypes.c_int64(offset), ctypes.c_int64(length)):
                break
            if (code := ctypes.get_errno()) != errno.EOPNOTSUPP or mode == _ZERO_RANGE:
                raise OSError(code, os.strerror(code))
        os.fsync(device)
    finally:
        os.close(device)
