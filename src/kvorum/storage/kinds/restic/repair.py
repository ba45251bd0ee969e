"""Repairs a repository with damaged files, so that the next backup sends the lost data again."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable, Collection
from pathlib import Path

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.restic.repository import Repository, RepositoryLocked, ResticError

_DAMAGED_PACK = re.compile(r"\b(?:pack|want) ([0-9a-f]{8,64})\b(?!: not referenced)")
_KEPT = "damaged"


async def repair(repository: Repository, log: Callable[[str], None]) -> int:
    """Read all data, and take the damaged files out of the repository. Returns their number.

    The files are kept in a folder that ``log`` names. Raises ``StorageError``.
    """
    packs: set[str] = set()

    def look(line: str) -> None:
        log(line)
        packs.update(_DAMAGED_PACK.findall(line))

    await asyncio.to_thread(repository.remove_stale_locks)
    try:
        await repository.follow("check", "--read-data", log=look)
        return 0
    except RepositoryLocked:
        raise
    except ResticError:
        if not packs:
            raise
    listed = (await asyncio.to_thread(repository.run, "list", "packs", "--no-lock")).split()
    present = [name for name in listed if name.startswith(tuple(packs))]
    if await can_salvage(repository):
        folder = Path(repository.folder, _KEPT)
        await asyncio.to_thread(folder.mkdir, 0o700, parents=True, exist_ok=True)
        await repository.follow("repair", "index", log=log)
        if present:
            await repository.follow("repair", "packs", *present, log=log, cwd=folder)
    elif repository.directory is not None:
        folder = repository.directory / _KEPT
        await asyncio.to_thread(_move, repository.directory, present, folder)
        await repository.follow("rebuild-index", log=log)
    else:
        raise StorageError(f"storage '{repository.storage}' is damaged, and its repair needs restic 0.17")
    if present:
        log(f"the damaged files are kept in '{folder}'")
    return len({name[:8] for name in packs})


async def can_salvage(repository: Repository) -> bool:
    """Returns whether restic has the command ``repair packs``, which came with version 0.17."""
    found = re.search(r"(\d+)\.(\d+)", await asyncio.to_thread(repository.run, "version"))
    return found is not None and (int(found[1]), int(found[2])) >= (0, 17)


def _move(repository: Path, packs: Collection[str], folder: Path) -> None:
    try:
        folder.mkdir(0o700, exist_ok=True)
        for name in packs:
            with contextlib.suppress(FileNotFoundError):
                (repository / "data" / name[:2] / name).rename(folder / name)
    except OSError as error:
        raise StorageError(f"can't move a damaged file to '{folder}': {error.strerror}") from None
