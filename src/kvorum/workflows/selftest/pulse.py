"""Writes numbers to the store's disk, and flushes each. They tell after a boot when the node last ran."""

from __future__ import annotations

import contextlib
import os
import struct
import threading
import time
from pathlib import Path

from kvorum.core import durable

STEP_S = 0.05
_RECORD = struct.Struct("!Qd")


class Writer:
    """Writes in a thread, so that a busy event loop leaves no gap. The methods block."""

    def __init__(self, path: Path) -> None:
        durable.write(path, _RECORD.pack(0, 0.0))
        self.last = (0, 0.0)
        """The last flushed number, and its time on the monotonic clock."""
        self._stopped = threading.Event()
        threading.Thread(target=self._write, args=(path,), name="self-test", daemon=True).start()

    def stop(self) -> None:
        """Stop after the present write."""
        self._stopped.set()

    def _write(self, path: Path) -> None:
        with contextlib.suppress(OSError), path.open("r+b") as file:
            while not self._stopped.wait(STEP_S):
                record = (self.last[0] + 1, time.monotonic())
                os.pwrite(file.fileno(), _RECORD.pack(*record), 0)
                os.fdatasync(file.fileno())
                self.last = record


def read(path: Path) -> tuple[int, float]:
    """Returns what the disk has of ``Writer.last``."""
    try:
        number, at = _RECORD.unpack(path.read_bytes())
    except (FileNotFoundError, struct.error):
        return 0, 0.0
    return number, at
