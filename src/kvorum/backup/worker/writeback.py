"""Makes the kernel write a file's cached data to disk early, while the file is still being written.

By default, Linux keeps written data in memory for up to 30 seconds. Without early writeback, the final sync
would have to write most of the file at once. That would take longer, and slow down the guests on the same
disk.
"""

from __future__ import annotations

import os

STEP_BYTES = 32 << 20


class Writeback:
    """Starts the writeback of a file or block device each time another ``STEP_BYTES`` have been written.

    This also works if a different process writes the data.
    """

    def __init__(self, path: str) -> None:
        """Open the file. Raises ``OSError``."""
        self._file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._pending_bytes = 0

    def add(self, size: int) -> None:
        """Record that ``size`` more bytes were written. Raises ``OSError``."""
        self._pending_bytes += size
        if self._pending_bytes >= STEP_BYTES:
            self._pending_bytes = 0
            # Linux starts to write back the dirty pages, and drops the clean ones from the page cache.
            os.posix_fadvise(self._file, 0, 0, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        """Close the file."""
        os.close(self._file)
