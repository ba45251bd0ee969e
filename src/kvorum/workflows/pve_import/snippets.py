"""Puts back the snippets that were on the old root file system, such as hook scripts."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path, PurePosixPath

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage import StorageConfig, Storages
from kvorum.storage.config import FILE
from kvorum.workflows.pve_import.before_move import Saved
from kvorum.workflows.pve_import.plan import Move


def wanted(move: Move, present: StorageConfig) -> dict[str, Saved]:
    """Returns the archive's snippets by their volume ids here. Does no I/O."""
    config = StorageConfig.parse(move.edit.text(FILE)) if move.edit.exists(FILE) else present
    folders = {
        PurePosixPath(entry.path, "snippets"): entry.id
        for entry in config.entries
        if entry.id in move.storages.values() and entry.path and not entry.shared
    }
    files = move.archive.others if move.old == move.archive.node else {}
    return {
        f"{folders[path.parent]}:snippets/{path.name}": saved
        for name, saved in files.items()
        if (path := PurePosixPath(name)).parent in folders
    }


async def restore(storages: Storages, snippets: dict[str, Saved], log: TaskLog) -> None:
    """Write the snippets that are missing. A failure is a warning, and a later start tries again."""
    for name, saved in snippets.items():
        try:
            kind = storages.of(volume := VolumeId.parse(name))
            await kind.activate()
            await asyncio.to_thread(_write, kind.file(volume), saved)
        except (KvorumError, OSError, ValueError) as error:
            log.warn(f"'{name}' is not restored: {error}")


def _write(path: Path, saved: Saved) -> None:
    if not os.path.lexists(path):
        durable.write(path, saved.data, saved.mode & 0o755)
    elif path.read_bytes() != saved.data:
        raise KvorumError("another file has this name here")
