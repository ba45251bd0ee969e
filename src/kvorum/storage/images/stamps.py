"""Tells whether an image file was written, by its inode, size and modification time. All functions block.

A stamp leaves out the change time, which a ``chown`` or a rename alters. It also leaves out the device's
number, which btrfs and NFS assign anew at each mount.
"""

from __future__ import annotations

import os
import stat
import time
from pathlib import Path

from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.images import delegations

_TICK_S = 0.02
"""Linux may give all writes within one timer tick, at most 10 ms, the same modification time."""
_COARSE_TICK_S = 2.0
"""The same for file systems that store only seconds, or even seconds."""


def take(path: Path) -> str:
    """Sync a file, and return its stamp. A link to a device has none. Raises ``StorageError``."""
    found = _status(path, sync=True)
    tick_s = _TICK_S if found.st_mtime_ns % 10**9 else _COARSE_TICK_S
    if 0 <= (age_s := time.time() - found.st_mtime) < tick_s:
        time.sleep(tick_s - age_s)
    return _stamp(found)


def matches(path: Path, stamp: str) -> bool:
    """Returns whether a file still has the stamp that ``take`` has returned. Raises ``StorageError``."""
    return bool(stamp) and _stamp(_status(path, sync=False)) == stamp


def _status(path: Path, *, sync: bool) -> os.stat_result:
    try:
        # NFS answers ``stat`` from its cache, but asks the server when a file is opened (nfs(5)).
        with delegations.open_to_read(path) as file:
            if sync:
                os.fsync(file.fileno())
            return os.fstat(file.fileno())
    except FileNotFoundError:
        raise NoVolume(f"'{path}' does not exist") from None
    except OSError as error:
        raise StorageError(f"could not examine '{path}': {error.strerror}") from error


def _stamp(found: os.stat_result) -> str:
    return f"file:{found.st_ino}:{found.st_size}:{found.st_mtime_ns}" if stat.S_ISREG(found.st_mode) else ""
