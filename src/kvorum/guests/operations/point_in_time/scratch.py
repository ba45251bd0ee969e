"""Chooses the folders of scratch files, and measures their space.

A scratch file keeps the old content of the blocks that a guest overwrites during a point in time. The guest's
write waits for that file, so it never lies on a file server.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import IO

from kvorum.storage import StorageError, Storages
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import reserve_bytes

type Files = dict[IO[bytes], Path]
"""Open scratch files, each with its folder."""


async def folder_on(storages: Storages, storage: str) -> Path | None:
    """Returns a storage's folder for scratch files, if it is a local directory with room for them."""
    with contextlib.suppress(StorageError, OSError):
        kind = storages.get(storage)
        if isinstance(kind, DirectoryStorage) and kind.entry.holds_disks and not kind.capabilities.shared:
            return await asyncio.to_thread(_folder_with_room, kind)
    return None


def _folder_with_room(kind: DirectoryStorage) -> Path | None:
    if not (folder := kind.images).is_dir():
        kind.status_blocking()  # this raises if the storage is not mounted
        folder = kind.root
    # This fails on a file system that has become read-only, and on one where a crash could leave a file.
    os.close(os.open(folder, os.O_TMPFILE | os.O_RDWR, 0o600))
    status = StorageStatus.of(folder)
    return folder if status.avail > 2 * reserve_bytes(status) else None


def usage(files: Mapping[int, Path]) -> list[tuple[Path, int, StorageStatus]]:
    """Returns the folder, the occupied bytes and the file system's space of each descriptor. This blocks."""
    return [(path, os.fstat(file).st_blocks * 512, StorageStatus.of(file)) for file, path in files.items()]
