"""Writes directly to a raw disk. This is faster than NBD, which copies all data twice."""

from __future__ import annotations

import os

from kvorum.storage.blocks.nbd import NbdError


class RawWriter:
    """Writes to a raw file or block device.

    The methods raise ``NbdError``, so that callers can treat raw disks and NBD disks alike.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        try:
            self._file = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
            self.size = os.lseek(self._file, 0, os.SEEK_END)
        except OSError as error:
            raise self._write_error(error) from error

    def close(self) -> None:
        """Close the disk."""
        os.close(self._file)

    def write_behind(self, offset: int, data: memoryview) -> None:
        """Write a range. Only ``flush`` makes it durable."""
        try:
            while data:
                count = os.pwrite(self._file, data, offset)
                offset, data = offset + count, data[count:]
        except OSError as error:
            raise self._write_error(error) from error

    def flush(self) -> None:
        """Make sure that all written data survives a power failure."""
        try:
            os.fsync(self._file)
        except OSError as error:
            raise self._write_error(error) from error

    def _write_error(self, error: OSError) -> NbdError:
        return NbdError(f"disk '{self._path}' can't be written: {error.strerror}", self._path)
